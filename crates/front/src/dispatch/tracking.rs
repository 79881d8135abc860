//! CLIENT TRACKING and its relatives, and what groups tell the front end for them.

use std::sync::Arc;

use kvorum_base::{ConnId, GroupId, SlotSet, Term};
use kvorum_kv::{Changes, NodeCommand as Is, Run};
use kvorum_resp::{Args, Replies};

use crate::backend::remote::wire::put_slots;
use crate::connection::tracking::Tracker;
use crate::connection::tracking_options::TrackingOptions;
use crate::event::PortMode;
use crate::feeds::source::ChangedBy;
use crate::front::Front;
use crate::outcome::SYNTAX;
use crate::request::{Call, ReplyTo};

const NOT_UPGRADED: &str =
    "ERR tracking works once all nodes run this version (see 'kvorum ctl status')";
const NOT_OPTING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking mode with \
    OPTIN or OPTOUT mode enabled";

impl Front {
    /// Answers KVORUM.LINK FEED for a group whose replica here has proved to be current.
    pub fn subscribe_to_feed(
        &mut self,
        to: ReplyTo,
        replica: (GroupId, Term),
        slots: &Arc<SlotSet>,
    ) {
        let position = self.sources.subscribe(&self.cx.env, to, replica, slots);
        self.answer(to, |replies| {
            replies.array(2);
            replies.bulk(&position);
            put_slots(slots, replies);
        });
    }

    /// Whether any front end follows the changes of this group here.
    #[must_use]
    #[inline]
    pub fn has_feed(&self, group: GroupId) -> bool {
        self.sources.has(group)
    }

    /// Adds changes to the feed of a group.
    pub fn feed(&mut self, group: GroupId, changes: &Changes, by: ChangedBy) {
        self.sources.add(&self.cx.env, group, changes, by);
    }

    /// Notes the keys of a tracking client's request. Those of a transaction are noted at EXEC.
    pub(super) fn track(&mut self, call: &Call<'_>) {
        self.cx
            .clients
            .track(&self.cx.env.config, call.asked, (call.spec, call.args));
        if !matches!(call.spec.run, Run::Node(Is::Multi | Is::Exec))
            && !call.spec.name.starts_with("client|")
        {
            self.cx.clients.end_tracked_command(call.asked.conn);
        }
    }

    /// Whether CLIENT TRACKING has to wait. A feed that began later would make the client drop its cache.
    pub(super) fn awaits_feeds(&mut self, call: &Call<'_>) -> bool {
        call.args.get(2).eq_ignore_ascii_case(b"on")
            && !self.cx.env.is_upgrading
            && !self.feeds.want(&mut self.cx)
    }

    pub(super) fn answer_about_tracking(
        &mut self,
        call: &Call<'_>,
        command: Is,
        replies: &mut Replies<'_>,
    ) {
        let client = &mut self.cx.clients[call.asked.conn];
        let result = match command {
            Is::ClientGetredir => return replies.integer(client.profile.redirect_id()),
            Is::ClientTrackinginfo => return self.tell_tracking(call.asked.conn, replies),
            Is::ClientCaching => {
                make_exception(client.tracker.as_deref_mut(), call.args).map_err(str::to_owned)
            }
            _ => self.set_tracking(call.asked.conn, call.args),
        };
        match result {
            Ok(()) => replies.ok(),
            Err(text) => replies.error(&text),
        }
    }

    fn set_tracking(&mut self, conn: ConnId, args: Args<'_>) -> Result<(), String> {
        let clients = &mut self.cx.clients;
        let find = |id| {
            Some(
                clients
                    .seen_at(PortMode::Redis)
                    .find(|one| one.serial as i64 == id)?
                    .conn,
            )
        };
        let before = clients[conn]
            .tracker
            .as_ref()
            .map(|tracker| &tracker.options);
        match TrackingOptions::after(args, before, find)? {
            None => clients.end_tracking(conn),
            Some(_) if self.cx.env.is_upgrading => return Err(NOT_UPGRADED.into()),
            Some(options) => clients.begin_tracking(conn, options),
        }
        Ok(())
    }

    fn tell_tracking(&self, conn: ConnId, replies: &mut Replies<'_>) {
        let (client, off) = (&self.cx.clients[conn], Tracker::default());
        let Tracker {
            options,
            has_exception,
            ..
        } = client.tracker.as_deref().unwrap_or(&off);
        let flags = [
            (client.tracker.is_none(), "off"),
            (client.tracker.is_some(), "on"),
            (options.is_broadcast, "bcast"),
            (options.opts_in, "optin"),
            (options.opts_in && *has_exception, "caching-yes"),
            (options.opts_out, "optout"),
            (options.opts_out && *has_exception, "caching-no"),
            (options.has_no_loop, "noloop"),
            (
                options
                    .redirect
                    .is_some_and(|(to, _)| self.cx.clients.get(to).is_none()),
                "broken_redirect",
            ),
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
        replies.array(options.prefixes.len());
        options
            .prefixes
            .iter()
            .for_each(|prefix| replies.bulk(prefix));
    }
}

/// CLIENT CACHING.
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
