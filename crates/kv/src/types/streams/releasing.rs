//! XNACK: a consumer gives pending entries back to its group.
//!
//! A *released* entry stays pending without a consumer, and counts as idle for any time. XREADGROUP with
//! CLAIM takes such entries first, in the order of their release, so one that keeps failing starves no other.

use kvorum_keyspace::collection::stream::Id;
use kvorum_keyspace::{KeyAccess, Rule};
use kvorum_resp::{Args, Keyword, Replies};

use super::claiming::{DELIVERIES_MAX, settled_group};
use super::ids::parse_ids;
use super::{PER_ID, edit};
use crate::refusal::{Done, Refusal, fixed, refusing, shown};
use crate::spec::{Clock, Event, Flags, Group, ONE_KEY, Spec};
use crate::types::collections::integer;

const XNACK: u16 = 273;

const NO_MODE: Refusal = fixed("ERR mode must be SILENT, FAIL, or FATAL");
const NO_COUNT: Refusal = fixed("ERR numids must be a positive integer");
const OTHER_COUNT: Refusal = fixed("ERR number of IDs doesn't match numids");
const TIMES_NEGATIVE: Refusal = fixed("ERR Invalid RETRYCOUNT value, must be >= 0");
const NO_IDS: Refusal = fixed("ERR syntax error, expected IDS keyword");

pub(super) const SPECS: &[Spec] = &[Spec::verbatim::<XNACK>("xnack", -7, refusing!(apply_xnack))
    .flags(Flags::FAST)
    .keys(ONE_KEY, &["RW", "update"])
    .clock(Clock::Unused)
    .event(Event::Own)
    .docs(Group::Stream, "8.8.0")
    .summary("Returns pending entries to their group, for any consumer to claim.")
    .complexity(PER_ID)
    .needs(Rule::CommandsOf88)];

/// How XNACK changes an entry's delivery count: decreases it, or sets it.
#[derive(Clone, Copy)]
enum Times {
    Less(u64),
    Set(u64),
}

struct Release {
    times: Times,
    ids: Vec<Id>,
    /// FORCE: an entry of the stream is released even if it is not pending.
    is_forced: bool,
}

impl Release {
    fn parse(args: Args<'_>) -> Result<Self, Refusal> {
        let mut times = match &*Keyword::of(args.get(0)) {
            b"silent" => Times::Less(1),
            b"fail" => Times::Less(0),
            b"fatal" => Times::Set(DELIVERIES_MAX),
            _ => return Err(NO_MODE),
        };
        let (mut ids, mut is_forced, mut rest) = (None, false, args.cursor_from(1));
        while let Some(option) = rest.keyword() {
            match &*option {
                b"force" => is_forced = true,
                b"ids" if rest.has(1) => match integer(rest.value()?).map(i32::try_from) {
                    Ok(Ok(count @ 1..)) => {
                        ids = Some(rest.values(count as usize).ok_or(OTHER_COUNT)?);
                    }
                    _ => return Err(NO_COUNT),
                },
                b"retrycount" if rest.has(1) => {
                    let count = u64::try_from(rest.integer()?);
                    times = Times::Set(count.map_err(|_| TIMES_NEGATIVE)?);
                }
                _ => {
                    let text = [b"ERR Unrecognized XNACK option '", shown(option.text), b"'"];
                    return Err(Refusal::new(text.concat()));
                }
            }
        }
        Ok(Self {
            times,
            ids: parse_ids(ids.ok_or(NO_IDS)?)?,
            is_forced,
        })
    }
}

fn apply_xnack(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let group = settled_group(keyspace, args)?.number;
    let request = Release::parse(args.skip(2))?;
    let at = keyspace.locate(args.get(0));
    let released = edit(keyspace, at, |stream| {
        let mut released = 0;
        for id in request.ids {
            stream.count_lookups(2);
            let old = match stream.view().pending_at(group, id) {
                Some(old) => old.times,
                None if request.is_forced && stream.view().index(id).is_some() => 0,
                None => continue,
            };
            let times = match request.times {
                Times::Less(less) => old.saturating_sub(less),
                Times::Set(times) => times,
            };
            stream.release(group, id, times);
            released += 1;
        }
        released
    });
    replies.integer(released);
    Ok(())
}
