//! CLIENT TRACKING and its relatives: CACHING, GETREDIR and TRACKINGINFO.

use kvorum_base::ConnId;
use kvorum_kv::{NodeCommand as Is, Run};
use kvorum_resp::{Args, Replies};

use super::Clients;
use super::tracking::Tracker;
use super::tracking_options::TrackingOptions;
use crate::config::Config;
use crate::event::PortMode;
use crate::outcome::SYNTAX;
use crate::request::Call;

const NOT_OPTING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking mode with \
    OPTIN or OPTOUT mode enabled";

impl Clients {
    /// Records the keys of a tracking client's request. The keys of a transaction are recorded at EXEC.
    pub(crate) fn track_request(&mut self, config: &Config, call: &Call<'_>) {
        self.track(config, call.request_id, call.spec, call.args);
        if !matches!(call.spec.run, Run::Node(Is::Multi | Is::Exec))
            && !call.spec.name.starts_with("client|")
        {
            self.end_tracked_command(call.request_id.conn);
        }
    }

    pub(crate) fn answer_about_tracking(
        &mut self,
        call: &Call<'_>,
        command: Is,
        replies: &mut Replies<'_>,
    ) {
        let client = &mut self[call.request_id.conn];
        match command {
            Is::ClientGetredir => replies.integer(client.profile.redirect_id()),
            Is::ClientTrackinginfo => self.reply_tracking(call.request_id.conn, replies),
            Is::ClientCaching => {
                replies.ok_or_error(make_exception(client.tracker.as_deref_mut(), call.args));
            }
            _ => replies.ok_or_error(self.set_tracking(call.request_id.conn, call.args)),
        }
    }

    fn set_tracking(&mut self, conn: ConnId, args: Args<'_>) -> Result<(), String> {
        let find = |id| {
            let mut all = self.seen_at(PortMode::Redis);
            Some(all.find(|one| one.serial as i64 == id)?.conn)
        };
        let before = self[conn].tracker.as_ref().map(|tracker| &tracker.options);
        match TrackingOptions::after(args, before, find)? {
            None => self.end_tracking(conn),
            Some(options) => self.begin_tracking(conn, options),
        }
        Ok(())
    }

    fn reply_tracking(&self, conn: ConnId, replies: &mut Replies<'_>) {
        let (client, off) = (&self[conn], Tracker::default());
        let tracker = client.tracker.as_deref().unwrap_or(&off);
        let (options, has_exception) = (&tracker.options, tracker.has_exception);
        let is_broken = (options.redirect).is_some_and(|(to, _)| self.get(to).is_none());
        let flags = [
            (client.tracker.is_none(), "off"),
            (client.tracker.is_some(), "on"),
            (options.is_broadcast, "bcast"),
            (options.opts_in, "optin"),
            (options.opts_in && has_exception, "caching-yes"),
            (options.opts_out, "optout"),
            (options.opts_out && has_exception, "caching-no"),
            (options.has_no_loop, "noloop"),
            (is_broken, "broken_redirect"),
        ];
        let flags: Vec<_> = flags
            .into_iter()
            .filter_map(|(is_set, flag)| is_set.then_some(flag))
            .collect();
        replies.map(3);
        replies.bulk(b"flags");
        replies.set(flags.len());
        replies.texts(&flags);
        replies.bulk(b"redirect");
        replies.integer(client.profile.redirect_id());
        replies.bulk(b"prefixes");
        replies.bulk_array(options.prefixes.iter());
    }
}

/// Runs CLIENT CACHING, which overrides OPTIN or OPTOUT for the next command.
fn make_exception(tracker: Option<&mut Tracker>, args: Args<'_>) -> Result<(), &'static str> {
    let tracker = tracker.ok_or(NOT_OPTING)?;
    match args.keyword(2).as_deref() {
        Some(b"yes") if !tracker.options.opts_in => {
            Err("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
        }
        Some(b"no") if !tracker.options.opts_out => {
            Err("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
        }
        Some(b"yes" | b"no") => {
            tracker.has_exception = true;
            Ok(())
        }
        _ => Err(SYNTAX),
    }
}
