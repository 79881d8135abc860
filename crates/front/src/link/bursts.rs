//! Bursts on links: a node takes them, and tells its routers whether the cluster does.

use kvorum_base::{ConnId, Slot};
use kvorum_kv::burst;
use kvorum_resp::Args;

use crate::requests::Call;
use crate::{Front, Groups};

/// The word of that push. Older nodes never send it.
pub(crate) const BURSTS: &[u8] = b"kvorum.bursts";

impl Front {
    /// Runs a burst that has come over a link. Its members are counted and shown like requests.
    pub(super) fn serve_burst(
        &mut self,
        call: &Call<'_>,
        (args, home): (Args<'_>, Option<Slot>),
        groups: &mut dyn Groups,
    ) {
        let Some(spec) = burst::checked(args) else {
            return self.reply_error(call.asked, "ERR this is no valid burst");
        };
        let (conn, mut stamps) = (call.asked.conn, Vec::new());
        for member in burst::members(args).take_while(|_| burst::runs_members(spec, args)) {
            stamps.push(self.statistics.stamp(member.spec));
            if self.monitors.has_clients() {
                self.show_request(conn, member.spec, member.spelled_out(args).as_args());
            }
        }
        self.counters.commands += stamps.len().saturating_sub(1) as u64;
        self.clients[conn].bursts.insert(call.asked.seq, stamps);
        self.run_or_hold(
            &Call {
                spec,
                args,
                home,
                ..*call
            },
            groups,
        );
    }

    /// A node says whether its cluster takes bursts.
    pub fn set_bursts(&mut self, has_bursts: bool) {
        if has_bursts != self.has_bursts() {
            self.is_upgrading = !has_bursts;
            for conn in self.clients.routers() {
                self.push_bursts(conn);
            }
        }
    }

    pub(crate) fn push_bursts(&mut self, conn: ConnId) {
        let has_bursts = self.has_bursts();
        self.push_on_link(conn, BURSTS, |replies| replies.integer(has_bursts.into()));
    }

    /// A router believes any node that takes bursts: others may lag.
    pub(super) fn follow_bursts(&mut self) {
        if self.is_router() {
            self.is_upgrading = !self.nodes.links.iter().any(|link| link.takes_bursts);
        }
    }
}
