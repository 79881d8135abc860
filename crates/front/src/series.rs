//! A short way for a pipeline that repeats one command.
//!
//! Most checks of a request depend only on its client, its command and its group, and nothing changes those
//! within one read of a socket. So a cluster client's request that is admitted may open a *series*. Each
//! next request with the same command is checked only for what depends on its words. Any other request ends
//! the series and goes the whole way.

use kvorum_base::ConnId;
use kvorum_base::name::is_its_own_name;
use kvorum_kv::Spec;
use kvorum_kv::limits::KEY_BYTES_MAX;
use kvorum_resp::Request;

use crate::client::Asked;
use crate::{Front, Groups, Origin, ReplyTo};

/// The request that has opened a series. It has one key, right behind its name, and never blocks.
#[derive(Clone, Copy, Debug)]
pub struct Series {
    /// Its command.
    pub spec: &'static Spec,
    /// How many words it has.
    pub words: usize,
    /// The place of its group among those of the node.
    pub group: usize,
    /// When it is given up.
    pub deadline_tick: u64,
}

impl Front {
    /// Hands a request over as the next of a series; false, and nothing done, if it is none.
    #[inline]
    pub(crate) fn maybe_continue_series(
        &mut self,
        conn: ConnId,
        request: &Request<'_>,
        groups: &mut dyn Groups,
    ) -> bool {
        let (Request { seq, args }, client) = (*request, &mut self.clients[conn]);
        let Some(series) = client.order.series else {
            return false;
        };
        let fits = args.len() == series.words
            && series.spec.is_named(args.get(0))
            && args.get(1).len() <= KEY_BYTES_MAX
            && is_its_own_name(client.profile.database, args.get(1))
            && client.restricted.is_none()
            && !self.monitors.has_clients();
        let stamp = self.statistics.stamp(series.spec);
        let to = ReplyTo::new(Asked { conn, seq, stamp }, Origin::Client);
        let is_taken = fits && groups.continue_series(&series, to, args, &mut client.order);
        if !is_taken {
            client.order.series = None;
        }
        is_taken
    }
}
