//! Parses the arguments of XADD and XTRIM: the new id, its producer, and the entries to trim.

use kvorum_keyspace::collection::stream::{Id, StreamEdit, StreamRef};
use kvorum_keyspace::{KeyAccess, Rule};
use kvorum_resp::{ArgCursor, Args};

use super::deleting::{References, Trimming};
use super::ids::{number, parse_id};
use super::nodes::{NODE_ENTRIES_MAX, in_whole_nodes};
use super::producers::Sender;
use crate::refusal::{Refusal, SYNTAX, fixed};
use crate::spec::Cost;
use crate::types::collections::integer;

const TWO_WAYS: Refusal =
    fixed("ERR syntax error, MAXLEN and MINID options at the same time are not compatible");
const LENGTH_NEGATIVE: Refusal = fixed("ERR The MAXLEN argument must be >= 0.");
const LIMIT_NEGATIVE: Refusal = fixed("ERR The LIMIT argument must be >= 0.");
const LIMIT_OF_NOTHING: Refusal =
    fixed("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy");
const LIMIT_OF_EXACT: Refusal =
    fixed("ERR syntax error, LIMIT cannot be used without the special ~ option");
const NO_WAY: Refusal = fixed("ERR syntax error, XTRIM must be called with a trimming strategy");
const TWO_SENDERS: Refusal = fixed("ERR syntax error, IDMP/IDMPAUTO specified multiple times");
const SENDER_WITH_ID: Refusal =
    fixed("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs");

/// The default LIMIT of approximate trimming.
const LIMIT: u64 = 100 * NODE_ENTRIES_MAX;

/// The id that XADD requests for its entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wanted {
    /// `*`: an id that is generated from the clock.
    Next,
    /// `<ms>-*`: an id with these milliseconds and the next free sequence number.
    Within(u64),
    /// An explicit id.
    This(Id),
}

/// The entries that trimming keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kept {
    /// MAXLEN: this many of the newest entries.
    Last(u64),
    /// MINID: the entries from this id on.
    From(Id),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Options<'a> {
    pub(super) id: Option<Wanted>,
    pub(super) sender: Option<Sender<'a>>,
    /// NOMKSTREAM: the stream must exist.
    pub(super) needs_stream: bool,
    kept: Option<Kept>,
    references: Option<References>,
    is_approximate: bool,
    /// True if approximate trimming (`~`) mimics Redis's node sizes, and not fixed nodes of 100 entries.
    trims_by_size: bool,
    /// The most entries that approximate trimming removes; zero for no limit.
    limit: u64,
    /// The number of parsed arguments, including the id.
    pub(super) len: usize,
}

impl Wanted {
    fn parse(text: &[u8]) -> Result<Self, Refusal> {
        match text {
            b"*" => Ok(Self::Next),
            [ms @ .., b'-', b'*'] => number(ms).map(Self::Within),
            _ => parse_id(text).map(Self::This),
        }
    }

    /// Returns the id of the new entry, or `None` if it would not be above `last`.
    pub(super) fn behind(self, last: Id, now_ms: u64) -> Option<Id> {
        let first = |ms| Id { ms, sequence: 0 };
        let id = match self {
            Self::Next if now_ms > last.ms => first(now_ms),
            Self::Next => last.next()?,
            Self::Within(ms) if ms == last.ms => last.next().filter(|next| next.ms == ms)?,
            Self::Within(ms) => first(ms),
            Self::This(id) => id,
        };
        (id > last).then_some(id)
    }
}

impl<'a> Options<'a> {
    pub(super) fn parse(
        args: Args<'a>,
        is_adding: bool,
        follows: impl Fn(Rule) -> bool,
    ) -> Result<Self, Refusal> {
        let mut options = Self {
            id: None,
            sender: None,
            needs_stream: false,
            kept: None,
            references: None,
            is_approximate: false,
            trims_by_size: false,
            limit: LIMIT,
            len: 0,
        };
        let (mut rest, mut has_limit) = (ArgCursor::new(args), false);
        while options.id.is_none()
            && let Some(arg) = rest.keyword()
        {
            let references = References::of(arg.text).filter(|_| follows(Rule::NewerCommands));
            match &*arg {
                b"maxlen" | b"minid" if rest.has(1) => {
                    if options.kept.is_some() {
                        return Err(TWO_WAYS);
                    }
                    let has_sign = rest.has(2) && matches!(rest.peek(), Some(b"~" | b"="));
                    options.is_approximate = has_sign && rest.value()? == b"~";
                    options.kept = Some(match &*arg {
                        b"maxlen" => Kept::Last(not_negative(rest.value()?, LENGTH_NEGATIVE)?),
                        _ => Kept::From(parse_id(rest.value()?)?),
                    });
                }
                b"limit" if rest.has(1) => {
                    options.limit = not_negative(rest.value()?, LIMIT_NEGATIVE)?;
                    has_limit = true;
                }
                _ if references.is_some() && options.references.is_none() => {
                    options.references = references;
                }
                b"nomkstream" if is_adding => options.needs_stream = true,
                option @ (b"idmp" | b"idmpauto")
                    if is_adding
                        && follows(Rule::CommandsOf88)
                        && rest.has(1 + usize::from(option == b"idmp")) =>
                {
                    if options.sender.is_some() {
                        return Err(TWO_SENDERS);
                    }
                    options.sender = Some(Sender::parse(&mut rest, option == b"idmp")?);
                }
                _ if is_adding => options.id = Some(Wanted::parse(arg.text)?),
                _ => return Err(SYNTAX),
            }
        }
        options.len = args.len() - rest.rest().len();
        let has_own_id = options.id.is_some_and(|id| id != Wanted::Next);
        match options.kept {
            _ if has_own_id && options.sender.is_some() => Err(SENDER_WITH_ID),
            None if has_limit && options.limit > 0 => Err(LIMIT_OF_NOTHING),
            None if !is_adding => Err(NO_WAY),
            _ if has_limit && !options.is_approximate => Err(LIMIT_OF_EXACT),
            _ => Ok(options),
        }
    }

    /// Parses the options of a logged command, as they apply at the shard's feature level.
    pub(super) fn logged(keyspace: &KeyAccess, args: Args<'a>, is_adding: bool) -> Self {
        Self {
            trims_by_size: keyspace.follows(Rule::TrimBySize),
            ..Self::parse(args, is_adding, |_| true).expect("checked before it was logged")
        }
    }

    /// Begins to trim the stream. The caller must [finish](Trimming::finish) that.
    pub(super) fn trim(&self, stream: &mut StreamEdit<'_, '_>) -> Trimming {
        let surplus = self.surplus(stream.view());
        let Some(references) = self.minded_references().filter(|_| surplus > 0) else {
            stream.cut(0, surplus);
            return Trimming::done(surplus);
        };
        let last = match self.kept {
            Some(Kept::From(id)) => id.previous().unwrap_or(Id::MIN),
            _ => Id::MAX,
        };
        Trimming::begin(stream, references, surplus, last)
    }

    fn minded_references(&self) -> Option<References> {
        self.references
            .filter(|references| *references != References::Kept)
    }

    /// Returns the number of oldest entries to trim, ignoring references from consumer groups.
    pub(super) fn surplus(&self, stream: StreamRef<'_>) -> u64 {
        let Some(kept) = self.kept else { return 0 };
        let len = stream.len();
        let surplus = match kept {
            Kept::Last(most) => len.saturating_sub(most),
            Kept::From(id) => stream.indexes(id, Id::MAX).start,
        };
        if !self.is_approximate {
            return surplus;
        }
        let most = match self.limit {
            0 => surplus,
            limit => surplus.min(limit),
        };
        if most == 0 || most == len || self.minded_references().is_some() {
            return most;
        }
        match self.trims_by_size {
            true => in_whole_nodes(stream, most),
            false => most - most % NODE_ENTRIES_MAX,
        }
    }
}

/// Returns true if XADD or XTRIM may have DELREF or ACKED. A field or value of that name counts too.
fn may_check_references(args: Args<'_>) -> bool {
    let is_one =
        |arg: &[u8]| arg.eq_ignore_ascii_case(b"acked") || arg.eq_ignore_ascii_case(b"delref");
    args.iter().any(is_one)
}

pub(super) fn cost_of_xadd(args: Args<'_>) -> Cost {
    // The shortest such XADD has a key, a strategy with its threshold, the option, an id, a field and a
    // value.
    match args.len() >= 7 && may_check_references(args) {
        true => Cost::References { is_fast: true },
        false => Cost::Nothing,
    }
}

pub(super) fn cost_of_xtrim(args: Args<'_>) -> Cost {
    match may_check_references(args) {
        true => Cost::References { is_fast: false },
        false => Cost::Values,
    }
}

fn not_negative(text: &[u8], refusal: Refusal) -> Result<u64, Refusal> {
    u64::try_from(integer(text)?).map_err(|_| refusal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_never_step_back() {
        let id = |ms, sequence| Id { ms, sequence };
        let last = id(50, 7);
        for (wanted, now, expected) in [
            (Wanted::Next, 60, Some(id(60, 0))),
            (Wanted::Next, 50, Some(id(50, 8))),
            (Wanted::Next, 40, Some(id(50, 8))),
            (Wanted::Within(50), 60, Some(id(50, 8))),
            (Wanted::Within(51), 40, Some(id(51, 0))),
            (Wanted::Within(49), 60, None),
            (Wanted::This(id(50, 7)), 60, None),
            (Wanted::This(id(50, 9)), 40, Some(id(50, 9))),
        ] {
            assert_eq!(wanted.behind(last, now), expected, "{wanted:?} at {now}");
        }
        let full = id(50, u64::MAX);
        assert_eq!(Wanted::Next.behind(full, 50), Some(id(51, 0)));
        assert_eq!(Wanted::Within(50).behind(full, 60), None);
        assert_eq!(Wanted::Within(0).behind(Id::MIN, 60), Some(id(0, 1)));
    }
}
