//! Derives the keyspace notifications of a command.
//!
//! An event follows from a key's state before and after a command, and from the [`Event`] of its spec. A
//! command itself records only events that cannot be seen from outside
//! ([`kvorum_keyspace::KeyAccess::note_besides`]).

use std::collections::BTreeSet;

use kvorum_base::UnixMillis;
use kvorum_resp::Args;

use crate::command::keys_of_applied;
use crate::spec::{Event, Group, Keys, Spec, Split, Traits};
use crate::state::Keyspace;

/// The version and expiry time of a key, if it exists.
type KeyState = Option<(u64, Option<UnixMillis>)>;

fn state_of(keyspace: &Keyspace, name: &[u8]) -> KeyState {
    let found = keyspace.found(keyspace.locate(name))?;
    Some((found.version, found.expiry))
}

/// Returns the state of a write's keys before it is applied, from which keyspace notifications are derived.
/// `None` if notifications are off. Also `None` for scripts, transactions and other wrappers, since each
/// inner command is handled by itself.
pub(crate) fn state_before(
    keyspace: &Keyspace,
    spec: &Spec,
    args: Args<'_>,
) -> Option<Vec<KeyState>> {
    let is_whole = || {
        !matches!(
            spec.keys,
            Keys::Wrapped { .. } | Keys::Transaction | Keys::Burst
        ) && spec.group != Group::Scripting
    };
    let is_told = keyspace.effects().notes_events() && spec.is_write() && is_whole();
    let states = || keys_of_applied(spec, args).map(|name| state_of(keyspace, name));
    is_told.then(|| states().collect())
}

/// Records the events for a command's changes to its keys.
pub(crate) fn note_changes(
    keyspace: &mut Keyspace,
    spec: &Spec,
    args: Args<'_>,
    before: &[KeyState],
) {
    let keys = keys_of_applied(spec, args).zip(before).enumerate();
    let mut keys: Vec<(usize, (&[u8], &KeyState))> = keys.collect();
    if spec.split == Some(Split::ListMove) {
        // The event for the destination comes before the event for the source.
        keys.reverse();
    }
    if matches!(spec.event, Event::Own) {
        keys.clear();
    }
    let mut told = BTreeSet::new();
    for (at, (name, before)) in keys {
        let after = state_of(keyspace, name);
        if *before != after && (spec.has(Traits::EVENT_PER_MENTION) || told.insert(name)) {
            note_change(keyspace, spec, args, at, name, after);
        }
    }
    keyspace.effects_mut().end_command_events();
}

fn note_change(
    keyspace: &mut Keyspace,
    spec: &Spec,
    args: Args<'_>,
    at: usize,
    name: &[u8],
    after: KeyState,
) {
    let event = match (spec.event, after) {
        (Event::Own, _) | (Event::Expiry, None) => None,
        (_, None) if spec.has(Traits::ONLY_DEL_EVENT) => None,
        (Event::Expiry, Some((_, None))) => Some("persist"),
        (Event::Expiry, Some(_)) => Some("expire"),
        (Event::CommandName, _) => Some(spec.name),
        (Event::Named(event), _) => Some(event),
        (Event::Chosen(choose), _) => Some(choose(args, at)),
    };
    if let Some(event) = event {
        keyspace
            .effects_mut()
            .note_event(event.replace('|', "-"), name);
    }
    if after.is_none() && !spec.has(Traits::NO_DEL_EVENT) {
        keyspace.effects_mut().note_event("del".to_owned(), name);
    }
}
