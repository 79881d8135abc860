//! SORT and SORT_RO, on lists, sets and sorted sets.
//!
//! Patterns name other keys: BY the sort weights, GET the values to return. For a cluster client all keys
//! that a pattern can name must lie in the slot of the sorted key, so there is a hash tag before the
//! pattern's star; since 7.4 a Redis Cluster has the same rule.
//!
//! A result can be stored, so replicas must agree on its order. Ties between numbers are broken by the bytes
//! of the elements, as in Redis; ties between texts of other keys, by the elements' original order. Texts are
//! compared bytewise, whatever the server's locale.

use std::ops::Range;

use kvorum_base::Slot;
use kvorum_base::name::{database_of, name_of};
use kvorum_base::slot::{slot_of, slot_of_key};
use kvorum_keyspace::collection::{CollectionRef, Finder, Kind, WordBytes, put, score};
use kvorum_keyspace::{Reach, Rule, Text, ValueRef};
use kvorum_resp::{Args, Replies};

use crate::command::cost::void;
use crate::encode::{Encoder, as_it_is};
use crate::limits::{
    COMBINED_ELEMENTS_MAX, KEY_BYTES_MAX, LISTED_ELEMENT_BYTES, LOOKUP_UNITS, SORTED_BYTES_MAX,
};
use crate::refusal::{Refusal, SYNTAX, WRONG_TYPE, fixed, printed};
use crate::spec::keys::stored_key;
use crate::spec::{Categories, Event, Flags, Group, KeyHint, Keys, ONE_KEY, Spec, Traits};
use crate::state::Keyspace;
use crate::types::collections::{buffer_to_store, element_of, find_member};
use crate::types::strings::reply_text;

const SORT: u16 = 205;
const SORT_RO: u16 = 206;

const BY_ELSEWHERE: Refusal = fixed(
    "ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
);
const GET_ELSEWHERE: Refusal = fixed(
    "ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
);
const NOT_NUMBERS: Refusal = fixed("ERR One or more scores can't be converted into double");
const TOO_MUCH_AT_ONCE: Refusal = fixed(
    "ERR SORT would look at more than 2000000 elements and keys, or at more than 128 MiB of them",
);
const _: () = assert!(
    COMBINED_ELEMENTS_MAX == 2_000_000 && SORTED_BYTES_MAX == 128 << 20,
    "the text says so"
);

const TARGET: Keys = Keys::Storing {
    from: 2,
    options: &[("by", 1), ("get", 1), ("limit", 2), ("store", 1)],
};
const READ_ACCESS: &[&str] = &["RO", "access"];
const PATTERNS: KeyHint = KeyHint {
    access: READ_ACCESS,
    notes: "For the optional BY/GET keyword. It is marked 'unknown' because the key names derive from the \
            content of the key we sort",
    behind: None,
};
const COST: &str = "O(N log N) in the number of elements, and a look at a key for each pattern";

pub(crate) const SPECS: &[Spec] = &[
    sorting(Spec::shard_write(
        SORT,
        "sort",
        -2,
        resolve_sort,
        apply_sort,
    ))
    .flags(Flags::DENYOOM)
    .keys(TARGET, &["OW", "update"])
    .first_key(READ_ACCESS)
    .hints(&[
        PATTERNS,
        KeyHint {
            access: &["OW", "update"],
            notes: "For the optional STORE keyword. It is marked 'unknown' because the keyword can \
                        appear anywhere in the argument array",
            behind: None,
        },
    ])
    .event(Event::Named("sortstore"))
    .traits(Traits::ONLY_DEL_EVENT)
    .docs(Group::Generic, "1.0.0")
    .summary("Sorts a key's elements, and returns or stores them."),
    sorting(Spec::shard_read(SORT_RO, "sort_ro", -2, sort_ro))
        .keys(ONE_KEY, READ_ACCESS)
        .hints(&[PATTERNS])
        .docs(Group::Generic, "7.0.0")
        .summary("Sorts a key's elements and returns them; read-only."),
];

const fn sorting(spec: Spec) -> Spec {
    let sorted = Categories::SET
        .with(Categories::SORTEDSET)
        .with(Categories::LIST);
    spec.flags(Flags::MOVABLEKEYS)
        .categories(sorted.with(Categories::DANGEROUS))
        .complexity(COST)
        .traits(Traits::KEY_PATTERNS)
}

/// A BY or GET pattern. With an element in place of its star, it names a key or a hash field.
#[derive(Clone, Copy, Debug)]
struct Pattern<'a> {
    before: &'a [u8],
    after: &'a [u8],
    field: Option<&'a [u8]>,
}

impl<'a> Pattern<'a> {
    /// Parses a BY or GET pattern. Returns `None` if it has no `*`.
    fn parse(text: &'a [u8]) -> Option<Self> {
        let star = text.iter().position(|byte| *byte == b'*')?;
        let (before, rest) = (&text[..star], &text[star + 1..]);
        let arrow = rest.windows(2).position(|pair| pair == b"->");
        let arrow = arrow.filter(|at| at + 2 < rest.len());
        Some(Self {
            before,
            after: &rest[..arrow.unwrap_or(rest.len())],
            field: arrow.map(|at| &rest[at + 2..]),
        })
    }

    /// Returns true if every key that the pattern can name is in `slot`, because of a hash tag before its
    /// `*`.
    fn is_in(self, slot: Slot) -> bool {
        let mut tags = self.before.splitn(2, |byte| *byte == b'{').skip(1);
        let tag_len = tags
            .next()
            .and_then(|rest| rest.iter().position(|byte| *byte == b'}'));
        tag_len.is_some_and(|len| len > 0) && slot_of_key(self.before) == slot
    }

    fn len(self) -> usize {
        self.before.len() + self.after.len() + self.field.map_or(0, <[u8]>::len)
    }
}

/// Returns the BY and GET patterns by which a request of SORT reads further keys; none for other commands.
pub fn key_patterns<'a>(spec: &Spec, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let end = if spec.has(Traits::KEY_PATTERNS) {
        args.len()
    } else {
        0
    };
    (3..end)
        .filter(move |at| matches!(args.keyword(at - 1).as_deref(), Some(b"by" | b"get")))
        .map(move |at| args.get(at))
        .filter(|pattern| pattern.contains(&b'*'))
}

/// Returns true if a BY or GET pattern of SORT names `key` for some element.
#[must_use]
pub fn pattern_names(pattern: &[u8], key: &[u8]) -> bool {
    Pattern::parse(pattern).is_some_and(|Pattern { before, after, .. }| {
        key.strip_prefix(before)
            .is_some_and(|rest| rest.ends_with(after))
    })
}

#[derive(Clone, Copy, Debug)]
enum Get<'a> {
    Itself,
    /// The value of the key that a pattern names.
    Of(Pattern<'a>),
    /// A pattern without a star names nothing.
    Nothing,
}

#[derive(Debug)]
struct Request<'a> {
    by: Option<Pattern<'a>>,
    /// Whether sorting is skipped, because the BY pattern has no star.
    is_unsorted: bool,
    gets: Vec<Get<'a>>,
    is_text: bool,
    is_falling: bool,
    offset: i64,
    /// The count of LIMIT; negative for all elements.
    limit: i64,
}

impl<'a> Request<'a> {
    fn parse(args: Args<'a>, may_store: bool, any_slot: bool) -> Result<Self, Refusal> {
        let slot = (!any_slot).then(|| slot_of(args.get(0)));
        let mut request = Self {
            by: None,
            is_unsorted: false,
            gets: Vec::new(),
            is_text: false,
            is_falling: false,
            offset: 0,
            limit: -1,
        };
        let mut rest = args.cursor_from(1);
        while let Some(option) = rest.keyword() {
            match &*option {
                b"asc" => request.is_falling = false,
                b"desc" => request.is_falling = true,
                b"alpha" => request.is_text = true,
                b"limit" if rest.has(2) => {
                    (request.offset, request.limit) = (rest.integer()?, rest.integer()?);
                }
                b"store" if may_store => _ = rest.value()?,
                b"by" => request.sort_by(rest.value()?, slot)?,
                b"get" => request.gets.push(parse_get(rest.value()?, slot)?),
                _ => return Err(SYNTAX),
            }
        }
        Ok(request)
    }

    fn sort_by(&mut self, pattern: &'a [u8], slot: Option<Slot>) -> Result<(), Refusal> {
        match Pattern::parse(pattern) {
            // A BY without a star turns sorting off, and a later BY does not undo that, as in Redis.
            None => self.is_unsorted = true,
            Some(pattern) if slot.is_none_or(|slot| pattern.is_in(slot)) => self.by = Some(pattern),
            Some(_) => return Err(BY_ELSEWHERE),
        }
        Ok(())
    }

    /// Returns the indexes that LIMIT selects among `len` elements.
    fn indexes(&self, len: u64) -> Range<u64> {
        let start = u64::try_from(self.offset).unwrap_or(0).min(len);
        let limit = u64::try_from(self.limit).unwrap_or(u64::MAX);
        start..start.saturating_add(limit).min(len)
    }
}

fn parse_get(pattern: &[u8], slot: Option<Slot>) -> Result<Get<'_>, Refusal> {
    match Pattern::parse(pattern) {
        None if pattern == b"#" => Ok(Get::Itself),
        None => Ok(Get::Nothing),
        Some(pattern) if slot.is_none_or(|slot| pattern.is_in(slot)) => Ok(Get::Of(pattern)),
        Some(_) => Err(GET_ELSEWHERE),
    }
}

/// A string that SORT returns or sorts by: another key's value, or a collection's element.
#[derive(Clone, Copy)]
enum SortString<'k> {
    Key(Text<'k>),
    Element(WordBytes<'k>),
}

impl<'k> SortString<'k> {
    /// Returns the string's bytes. They are contiguous, since [`Looker::look_up`] refuses chunked strings.
    fn bytes(self) -> WordBytes<'k> {
        match self {
            Self::Key(text) => WordBytes::Borrowed(text.flat().unwrap_or_default()),
            Self::Element(bytes) => bytes,
        }
    }
}

/// Looks up the keys that patterns name.
struct Looker<'k> {
    keyspace: &'k Keyspace,
    /// The number of elements and keys examined so far, and their bytes.
    examined: (u64, usize),
    /// The database of the sorted key, and of all keys that patterns name.
    database: u8,
    key: Vec<u8>,
}

impl<'k> Looker<'k> {
    /// Charges for lookups in advance: a short request can cause much work.
    fn spend(&mut self, looks: u64, bytes: usize) -> Result<(), Refusal> {
        self.examined = (self.examined.0 + looks, self.examined.1 + bytes);
        let is_small =
            self.examined.0 <= COMBINED_ELEMENTS_MAX && self.examined.1 <= SORTED_BYTES_MAX;
        if !self
            .keyspace
            .permits(is_small, looks * LOOKUP_UNITS + bytes as u64)
            || !self.keyspace.has_room_for(looks * LISTED_ELEMENT_BYTES)
        {
            return Err(TOO_MUCH_AT_ONCE);
        }
        self.keyspace.meter().on_lookups(looks);
        self.keyspace.meter().on_bytes(bytes);
        Ok(())
    }

    /// Returns the string at the key that a pattern names for an element.
    fn look_up(
        &mut self,
        pattern: Pattern<'_>,
        element: &[u8],
    ) -> Result<Option<SortString<'k>>, Refusal> {
        self.spend(1, pattern.len() + element.len())?;
        if pattern.before.len() + element.len() + pattern.after.len() > KEY_BYTES_MAX {
            return Ok(None);
        }
        self.key.clear();
        for part in [pattern.before, element, pattern.after] {
            self.key.extend_from_slice(part);
        }
        let name = name_of(self.database, &self.key);
        self.keyspace.need(&name, true);
        let value = self.keyspace.get(&name).map(|found| found.value);
        let found = match (value, pattern.field) {
            (Some(ValueRef::String(text)), None) => Some(SortString::Key(text)),
            (Some(ValueRef::Collection(hash)), Some(field)) if hash.kind() == Kind::Hash => {
                let element = find_member(self.keyspace, &Finder::default(), hash, field);
                element.map(|element| SortString::Element(element.value.bytes()))
            }
            _ => None,
        };
        if let Some(SortString::Key(Text::Chunked(_))) = found {
            return Err(
                fixed("ERR SORT meets a string of more than 32 MiB").stopping(self.keyspace)
            );
        }
        let len = found.map_or(0, |found| found.bytes().len());
        self.spend(0, len)?;
        Ok(found)
    }

    fn get(
        &mut self,
        get: Get<'_>,
        element: WordBytes<'k>,
    ) -> Result<Option<SortString<'k>>, Refusal> {
        match get {
            Get::Of(pattern) => self.look_up(pattern, &element),
            Get::Itself => {
                self.spend(1, element.len())?;
                Ok(Some(SortString::Element(element)))
            }
            Get::Nothing => {
                self.spend(1, 0)?;
                Ok(None)
            }
        }
    }
}

/// An element with its sort key.
#[derive(Clone, Copy)]
struct Weighed<'a> {
    /// An order-preserving integer form of the number, or of the first bytes of the text.
    rank: u64,
    /// The text to sort by; `None` sorts first.
    text: Option<WordBytes<'a>>,
    element: WordBytes<'a>,
}

impl<'a> Weighed<'a> {
    fn by_text(text: Option<WordBytes<'a>>, element: WordBytes<'a>) -> Self {
        let mut first = [0; 8];
        let len = text.map_or(0, |text| text.len().min(first.len()));
        first[..len].copy_from_slice(&text.as_deref().unwrap_or_default()[..len]);
        Self {
            rank: u64::from_be_bytes(first),
            text,
            element,
        }
    }

    /// Creates a sort key that orders by `number`, and breaks ties by the element.
    fn by_number(number: f64, element: WordBytes<'a>) -> Self {
        Self {
            rank: score::rank(number),
            text: Some(element),
            element,
        }
    }

    fn weight(&self) -> (u64, Option<&[u8]>) {
        (self.rank, self.text.as_deref())
    }
}

/// Parses a number as `strtod` reads a C string. Empty text is zero; overflow and underflow give `None`.
fn parse_number(text: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(printed(text)).ok()?;
    if text.is_empty() {
        return Some(0.0);
    }
    let is_space = |letter: char| matches!(letter, ' ' | '\t'..='\r');
    let text = text.trim_start_matches(is_space);
    let number: f64 = text.parse().ok()?;
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let is_zero = number == 0.0 && !mantissa.contains(|digit| matches!(digit, '1'..='9'));
    let is_named = number.is_infinite() && text.contains(['n', 'N']);
    (number.is_normal() || is_zero || is_named).then_some(number)
}

/// Returns the requested elements, in their stored order.
fn unsorted<'k>(
    request: &Request<'_>,
    source: CollectionRef<'k>,
    looker: &mut Looker<'k>,
) -> Result<Vec<WordBytes<'k>>, Refusal> {
    let (kind, row) = (source.kind(), source.row());
    let Range { start, end } = request.indexes(row.len());
    looker.spend(end - start, 0)?;
    let is_falling = request.is_falling && kind != Kind::Set;
    let range = match is_falling {
        true => row.range(row.len() - end, row.len() - start),
        false => row.range(start, end),
    };
    let mut elements = Vec::from_iter(range.map(|element| element_of(kind, &element)));
    if is_falling {
        elements.reverse();
    }
    let bytes = elements.iter().map(|element| element.len()).sum();
    looker.spend(0, bytes)?;
    Ok(elements)
}

fn sorted<'k>(
    request: &Request<'_>,
    source: CollectionRef<'k>,
    looker: &mut Looker<'k>,
) -> Result<Vec<WordBytes<'k>>, Refusal> {
    let (kind, row) = (source.kind(), source.row());
    let len = row.len();
    let bytes = usize::try_from(row.bytes()).unwrap_or(usize::MAX);
    looker.spend(len, bytes)?;
    let (mut weighed, mut are_numbers) = (Vec::with_capacity(len as usize), true);
    for element in row.iter().map(|element| element_of(kind, &element)) {
        let text = match request.by {
            None => Some(element),
            Some(pattern) => looker.look_up(pattern, &element)?.map(SortString::bytes),
        };
        weighed.push(if request.is_text {
            Weighed::by_text(text, element)
        } else {
            let number = text.as_deref().map_or(Some(0.0), parse_number);
            are_numbers &= number.is_some();
            Weighed::by_number(number.unwrap_or(0.0), element)
        });
    }
    if !are_numbers {
        return Err(NOT_NUMBERS);
    }
    if request.is_falling {
        weighed.sort_by(|one, other| other.weight().cmp(&one.weight()));
    } else {
        weighed.sort_by(|one, other| one.weight().cmp(&other.weight()));
    }
    let Range { start, end } = request.indexes(len);
    let asked = &weighed[start as usize..end as usize];
    Ok(asked.iter().map(|one| one.element).collect())
}

/// Returns the whole result: the elements, or their GET values.
fn results<'k>(
    keyspace: &'k Keyspace,
    key: &[u8],
    mut request: Request<'_>,
    stores: bool,
) -> Result<Vec<Option<SortString<'k>>>, Refusal> {
    let source = match keyspace.get(key).map(|found| found.value) {
        None => return Ok(Vec::new()),
        Some(ValueRef::Collection(source))
            if matches!(source.kind(), Kind::List | Kind::Set | Kind::SortedSet) =>
        {
            source
        }
        Some(_) => return Err(WRONG_TYPE),
    };
    let is_scripted = keyspace.derived().is_in_script() && keyspace.follows(Rule::ScriptsOf72);
    if request.is_unsorted && (stores || is_scripted) && source.kind() == Kind::Set {
        // A set has no stable order, so for STORE or a script Redis sorts it despite `BY nosort`.
        (request.is_unsorted, request.is_text, request.by) = (false, true, None);
    }
    let mut looker = Looker {
        keyspace,
        examined: (0, 0),
        database: database_of(key),
        key: Vec::new(),
    };
    let elements = match request.is_unsorted {
        true => unsorted(&request, source, &mut looker)?,
        false => sorted(&request, source, &mut looker)?,
    };
    if request.gets.is_empty() {
        let itself = |element| Some(SortString::Element(element));
        return Ok(elements.into_iter().map(itself).collect());
    }
    let count = elements.len() * request.gets.len();
    if !keyspace.has_room_for((elements.len() + count) as u64 * LISTED_ELEMENT_BYTES) {
        return Err(TOO_MUCH_AT_ONCE);
    }
    let mut results = Vec::new();
    // Preallocation may fail for a huge `count` if memory is unlimited. The work limit then ends the loop.
    let _ = results.try_reserve_exact(count);
    for element in elements {
        for get in &request.gets {
            results.push(looker.get(*get, element)?);
        }
    }
    Ok(results)
}

fn lens_of(results: &[Option<SortString<'_>>]) -> impl Iterator<Item = usize> {
    (results.iter()).map(|text| text.map_or(0, |text| text.bytes().len()))
}

fn write_reply(keyspace: &Keyspace, results: &[Option<SortString<'_>>], replies: &mut Replies<'_>) {
    let bytes = lens_of(results).map(|len| len as u64 + LISTED_ELEMENT_BYTES);
    if !keyspace.has_room_for_reply(bytes.sum()) {
        return void(replies);
    }
    replies.array(results.len());
    for told in results {
        match told {
            Some(SortString::Key(text)) => reply_text(Some(*text), replies),
            _ => replies.bulk_or_null(told.map(SortString::bytes).as_deref()),
        }
    }
}

fn sort_ro(keyspace: &Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let request = Request::parse(
        args.skip(1),
        false,
        keyspace.current_step().reach() == Some(Reach::Cluster),
    );
    match request.and_then(|request| results(keyspace, args.get(1), request, false)) {
        Ok(results) => write_reply(keyspace, &results, replies),
        Err(refusal) => refusal.reply(replies),
    }
}

fn resolve_sort(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    // Accept patterns that name other slots. Whether this request may use them is known only when applied.
    Request::parse(args.skip(1), true, out.follows(Rule::Loans))?;
    as_it_is::<SORT>(args, out)
}

fn apply_sort(keyspace: &mut Keyspace, args: Args<'_>, replies: &mut Replies<'_>) {
    let (key, target) = (args.get(0), stored_key(TARGET, args));
    let reach = keyspace.current_step().reach();
    let request = Request::parse(args, true, reach == Some(Reach::Cluster));
    let results = request.and_then(|request| results(keyspace, key, request, target.is_some()));
    let results = match results {
        Ok(results) => results,
        Err(refusal) => return refusal.reply(replies),
    };
    let Some(target) = target else {
        return write_reply(keyspace, &results, replies);
    };
    let Some(mut elements) = buffer_to_store(keyspace, lens_of(&results)) else {
        return void(replies);
    };
    let count = results.len();
    for text in results {
        put(
            &mut elements,
            b"",
            text.map(SortString::bytes).as_deref().unwrap_or_default(),
        );
    }
    let at = keyspace.locate(target);
    keyspace.put_elements(at, Kind::List, &elements);
    replies.integer(count as i64);
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;
    use kvorum_resp::ArgsBuf;

    use super::*;

    #[test]
    fn what_is_a_number() {
        for (text, number) in [
            ("", 0.0),
            (" 7", 7.0),
            ("1\0x", 1.0),
            ("-0", 0.0),
            ("0e999", 0.0),
            ("-Inf", f64::NEG_INFINITY),
            ("2.3e-308", 2.3e-308),
        ] {
            assert_eq!(parse_number(text.as_bytes()), Some(number), "{text:?}");
        }
        for text in [" ", "1 ", "x", "nan", "1e999", "1e-400", "5e-324", "1e"] {
            assert_eq!(parse_number(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn patterns() {
        let parts = |text: &'static str| {
            let pattern = Pattern::parse(text.as_bytes())?;
            let text = |part: &'static [u8]| std::str::from_utf8(part).expect("text");
            Some((
                text(pattern.before),
                text(pattern.after),
                pattern.field.map(text),
            ))
        };
        assert_eq!(parts("none"), None);
        assert_eq!(parts("a*b"), Some(("a", "b", None)));
        assert_eq!(parts("a*b->f*->"), Some(("a", "b", Some("f*->"))));
        assert_eq!(parts("a->*->"), Some(("a->", "->", None)));
        for (pattern, is_in) in [
            ("{t}*", true),
            ("x{t}*", true),
            ("{t}{u}*", true),
            ("*{t}", false),
            ("{u}*", false),
            ("{}{t}*", false),
            ("{t*}", false),
            ("t*", false),
        ] {
            let pattern = Pattern::parse(pattern.as_bytes()).expect("a star");
            assert_eq!(pattern.is_in(slot_of(b"t")), is_in, "{pattern:?}");
        }
    }

    /// The destination key by which a SORT is routed is the one that it will write.
    #[test]
    fn the_key_that_is_found_is_the_one_that_is_meant() {
        let argv = [
            "store", "STORE", "by", "get", "limit", "1", "2", "asc", "alpha", "a", "#",
        ];
        let (mut prng, mut stored) = (Prng::new(1), 0);
        for _ in 0..200_000 {
            let mut request = ArgsBuf::new();
            request.push(b"key");
            for _ in 0..prng.below(7) {
                request.push(argv[prng.index(argv.len())].as_bytes());
            }
            let args = request.as_args();
            if Request::parse(args, true, false).is_err() {
                continue;
            }
            let (mut at, mut meant) = (1, None);
            while at < args.len() {
                at += match args.get(at).to_ascii_lowercase().as_slice() {
                    b"store" => {
                        meant = Some(args.get(at + 1));
                        2
                    }
                    b"by" | b"get" => 2,
                    b"limit" => 3,
                    _ => 1,
                };
            }
            assert_eq!(stored_key(TARGET, args), meant, "{args:?}");
            stored += u32::from(meant.is_some());
        }
        assert!(stored > 1000, "{stored} of them had a target");
    }
}
