//! Looking for places in an area: GEOSEARCH, and the GEORADIUS family before it.
//!
//! Up to nine cells cover the area. Each is a range of the sorted set, whose members are tested one by one.
//! Redis checks the key before the arguments, so the arguments are parsed at apply.

use std::ops::Range;

use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::{CollectionRef, Kind, Rank, WordBytes, put, score};
use kvorum_resp::{ArgCursor, Args, Replies};

use super::cells::{Coordinates, Shape, point_of};
use super::{READ_ACCESS, find_point, parse_point, parse_unit, reply_coordinates, reply_distance};
use crate::encode::Encoder;
use crate::limits::{COMBINED_ELEMENTS_MAX, LOOKUP_UNITS};
use crate::refusal::{Refusal, STOPPED, SYNTAX, fixed, printed};
use crate::spec::keys::stored_key;
use crate::spec::{Clock, Event, Flags, Group, KeyHint, Keys, ONE_KEY, Spec, TWO_KEYS, Traits};
use crate::types::collections::{as_most, buffer_to_store, look_up};
use crate::types::sorted_sets::parse_score;

const GEORADIUS: u16 = 213;
const GEORADIUS_RO: u16 = 214;
const GEORADIUSBYMEMBER: u16 = 215;
const GEORADIUSBYMEMBER_RO: u16 = 216;
const GEOSEARCH: u16 = 217;
const GEOSEARCHSTORE: u16 = 218;

const NO_SUCH_MEMBER: Refusal = fixed("ERR could not decode requested zset member");
const NO_RADIUS: Refusal = fixed("ERR need numeric radius");
const NO_WIDTH: Refusal = fixed("ERR need numeric width");
const NO_HEIGHT: Refusal = fixed("ERR need numeric height");
const RADIUS_NEGATIVE: Refusal = fixed("ERR radius cannot be negative");
const BOX_NEGATIVE: Refusal = fixed("ERR height or width cannot be negative");
const COUNT_TOO_LOW: Refusal = fixed("ERR COUNT must be > 0");
const ANY_ALONE: Refusal = fixed("ERR the ANY argument requires COUNT argument");
const TOO_MANY_POINTS: Refusal =
    fixed("ERR more than 2000000 places lie around there: search a smaller area");
const _: () = assert!(COMBINED_ELEMENTS_MAX == 2_000_000, "the text says so");

/// The syntax of a search command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// GEORADIUS: around the coordinates that follow the key.
    Radius,
    /// GEORADIUSBYMEMBER: around a member.
    RadiusByMember,
    /// GEOSEARCH: options give the centre and the shape.
    Search,
}

const OLD_TARGET: Keys = Keys::Storing {
    from: 5,
    options: &[("store", 1), ("storedist", 1)],
};
const UPDATES: &[&str] = &["OW", "update"];
const TARGETS_FROM_5: [KeyHint; 2] = [behind("STORE", 5), behind("STOREDIST", 5)];
const TARGETS_FROM_6: [KeyHint; 2] = [behind("STORE", 6), behind("STOREDIST", 6)];

const IN_AREA: &str = "O(N + log M) for N of M members in the area and around it";

pub(crate) const SPECS: &[Spec] = &[
    Spec::verbatim::<GEORADIUS>("georadius", -6, apply_georadius)
        .flags(Flags::DENYOOM.with(Flags::MOVABLEKEYS))
        .keys(OLD_TARGET, UPDATES)
        .first_key(READ_ACCESS)
        .hints(&TARGETS_FROM_6)
        .deprecated(
            "6.2.0",
            "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument",
        )
        .clock(Clock::Unused)
        .event(Event::Named("georadiusstore"))
        .traits(Traits::ONLY_DEL_EVENT)
        .docs(Group::Geo, "3.2.0")
        .summary("Returns or stores the members within a radius of a point.")
        .complexity(IN_AREA),
    Spec::read(GEORADIUS_RO, "georadius_ro", -6, georadius_ro)
        .keys(ONE_KEY, READ_ACCESS)
        .deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` argument")
        .clock(Clock::Unused)
        .docs(Group::Geo, "3.2.10")
        .summary("Returns the members within a radius of a point.")
        .complexity(IN_AREA),
    Spec::verbatim::<GEORADIUSBYMEMBER>("georadiusbymember", -5, apply_georadiusbymember)
        .flags(Flags::DENYOOM.with(Flags::MOVABLEKEYS))
        .keys(OLD_TARGET, UPDATES)
        .first_key(READ_ACCESS)
        .hints(&TARGETS_FROM_5)
        .deprecated(
            "6.2.0",
            "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and `FROMMEMBER` arguments",
        )
        .clock(Clock::Unused)
        .event(Event::Named("georadiusstore"))
        .traits(Traits::ONLY_DEL_EVENT)
        .docs(Group::Geo, "3.2.0")
        .summary("Returns or stores the members within a radius of a member.")
        .complexity(IN_AREA),
    Spec::read(
        GEORADIUSBYMEMBER_RO,
        "georadiusbymember_ro",
        -5,
        georadiusbymember_ro,
    )
    .keys(ONE_KEY, READ_ACCESS)
    .deprecated(
        "6.2.0",
        "`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments",
    )
    .clock(Clock::Unused)
    .docs(Group::Geo, "3.2.10")
    .summary("Returns the members within a radius of a member.")
    .complexity(IN_AREA),
    Spec::read(GEOSEARCH, "geosearch", -7, geosearch)
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .docs(Group::Geo, "6.2.0")
        .summary("Returns the members in a circle or a box.")
        .complexity(IN_AREA),
    Spec::write(
        GEOSEARCHSTORE,
        "geosearchstore",
        -8,
        resolve_geosearchstore,
        apply_geosearchstore,
    )
    .flags(Flags::DENYOOM)
    .keys(TWO_KEYS, READ_ACCESS)
    .first_key(UPDATES)
    .clock(Clock::Unused)
    .traits(Traits::ONLY_DEL_EVENT)
    .docs(Group::Geo, "6.2.0")
    .summary("Stores the members in a circle or a box in another key.")
    .complexity(IN_AREA),
];

const fn behind(arg: &'static str, from: i32) -> KeyHint {
    KeyHint {
        access: UPDATES,
        notes: "",
        behind: Some((arg, from)),
    }
}

#[derive(Default)]
struct Request {
    middle: Option<Coordinates>,
    /// Whether the centre was given by FROMMEMBER, and whether by FROMLONLAT.
    has_member: bool,
    has_point: bool,
    shape: Option<Shape>,
    /// Meters per unit of the replied distances.
    unit: f64,
    is_falling: Option<bool>,
    /// COUNT: the most members to reply; zero for all.
    count: u64,
    /// ANY: accept any matches, not only the nearest.
    is_any: bool,
    with_distance: bool,
    with_score: bool,
    with_point: bool,
    /// Whether the result is stored in a sorted set, and whether the distances become that set's scores.
    stores: bool,
    stores_distance: bool,
}

struct Found<'a> {
    member: WordBytes<'a>,
    score: f64,
    point: Coordinates,
    meters: f64,
}

#[derive(Clone, Copy)]
struct Way<'a> {
    form: Form,
    may_store: bool,
    /// The command's name as the client spelled it, for the error messages that quote it.
    name: &'a [u8],
}

/// The inputs of a geo search: the sorted set, and the arguments that follow its key.
#[derive(Clone, Copy)]
struct SearchArgs<'a, 'k> {
    keyspace: &'k KeyAccess,
    set: CollectionRef<'k>,
    args: Args<'a>,
    way: Way<'a>,
}

impl SearchArgs<'_, '_> {
    /// The coordinates of a member; `None` if the set is absent, so that the search finds nothing.
    fn point_of(&self, member: &[u8]) -> Result<Option<Coordinates>, Refusal> {
        if self.set.is_empty() {
            return Ok(None);
        }
        let point = find_point(self.keyspace, self.set, member);
        point.map(Some).ok_or(NO_SUCH_MEMBER)
    }
}

impl Request {
    /// Reads a request in Redis's order of errors.
    fn parse(asked: SearchArgs<'_, '_>) -> Result<Self, Refusal> {
        let mut request = Self::default();
        let mut args = asked.args.cursor_from(request.parse_beginning(asked)?);
        while let Some(option) = args.keyword() {
            request.parse_option(asked, &option, &mut args)?;
        }
        request.check(asked)?;
        Ok(request)
    }

    /// Parses the arguments before the options, and returns their number.
    fn parse_beginning(&mut self, asked: SearchArgs<'_, '_>) -> Result<usize, Refusal> {
        let args = asked.args;
        match asked.way.form {
            Form::Radius => {
                self.middle = Some(parse_point(args.get(0), args.get(1))?);
                self.parse_circle(args.get(2), args.get(3))?;
                Ok(4)
            }
            Form::RadiusByMember => {
                self.middle = asked.point_of(args.get(0))?;
                if self.middle.is_some() {
                    self.parse_circle(args.get(1), args.get(2))?;
                }
                Ok(3)
            }
            Form::Search => {
                self.stores = asked.way.may_store;
                Ok(0)
            }
        }
    }

    fn parse_circle(&mut self, radius: &[u8], unit: &[u8]) -> Result<(), Refusal> {
        let radius = parse_score(radius).ok_or(NO_RADIUS)?;
        if radius < 0.0 {
            return Err(RADIUS_NEGATIVE);
        }
        self.unit = parse_unit(unit)?;
        let radius = radius * self.unit;
        self.shape = Some(Shape::Circle { radius });
        Ok(())
    }

    fn parse_box(&mut self, width: &[u8], height: &[u8], unit: &[u8]) -> Result<(), Refusal> {
        let width = parse_score(width).ok_or(NO_WIDTH)?;
        let height = parse_score(height).ok_or(NO_HEIGHT)?;
        if width < 0.0 || height < 0.0 {
            return Err(BOX_NEGATIVE);
        }
        self.unit = parse_unit(unit)?;
        self.shape = Some(Shape::Box {
            width: width * self.unit,
            height: height * self.unit,
        });
        Ok(())
    }

    fn parse_option(
        &mut self,
        asked: SearchArgs<'_, '_>,
        option: &[u8],
        args: &mut ArgCursor<'_>,
    ) -> Result<(), Refusal> {
        let is_search = asked.way.form == Form::Search;
        let is_circle = matches!(self.shape, Some(Shape::Circle { .. }));
        let is_box = matches!(self.shape, Some(Shape::Box { .. }));
        match option {
            b"withdist" => self.with_distance = true,
            b"withhash" => self.with_score = true,
            b"withcoord" => self.with_point = true,
            b"any" => self.is_any = true,
            b"asc" | b"desc" => self.is_falling = Some(option == b"desc"),
            b"count" => match args.integer()? {
                ..=0 => return Err(COUNT_TOO_LOW),
                count => self.count = count.unsigned_abs(),
            },
            b"store" | b"storedist" if !is_search && asked.way.may_store => {
                args.value()?;
                self.stores = true;
                self.stores_distance = option == b"storedist";
            }
            // Only GEOSEARCH has the other options.
            _ if !is_search => return Err(SYNTAX),
            b"storedist" if asked.way.may_store => self.stores_distance = true,
            b"frommember" if !self.has_point => {
                self.middle = asked.point_of(args.value()?)?;
                self.has_member = true;
            }
            b"fromlonlat" if !self.has_member => {
                self.middle = Some(parse_point(args.value()?, args.value()?)?);
                self.has_point = true;
            }
            b"byradius" if !is_box => self.parse_circle(args.value()?, args.value()?)?,
            b"bybox" if !is_circle => {
                self.parse_box(args.value()?, args.value()?, args.value()?)?;
            }
            _ => return Err(SYNTAX),
        }
        Ok(())
    }

    fn check(&self, asked: SearchArgs<'_, '_>) -> Result<(), Refusal> {
        let is_search = asked.way.form == Form::Search;
        if self.stores && (self.with_distance || self.with_score || self.with_point) {
            let what = if is_search {
                "GEOSEARCHSTORE"
            } else {
                "STORE option in GEORADIUS"
            };
            return Err(Refusal::new(format!(
                "ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )));
        }
        let one_of = |what: &str| {
            let text = format!("ERR exactly one of {what} can be specified for ");
            Err(Refusal::new(
                [text.as_bytes(), printed(asked.way.name)].concat(),
            ))
        };
        if is_search && !self.has_member && !self.has_point {
            return one_of("FROMMEMBER or FROMLONLAT");
        }
        if is_search && self.shape.is_none() {
            return one_of("BYRADIUS and BYBOX");
        }
        if self.is_any && self.count == 0 {
            return Err(ANY_ALONE);
        }
        Ok(())
    }

    /// The members in the area, in the requested order and up to COUNT.
    fn find<'a>(
        &self,
        keyspace: &KeyAccess,
        set: CollectionRef<'a>,
    ) -> Result<Vec<Found<'a>>, Refusal> {
        let (Some(middle), Some(shape)) = (self.middle, self.shape) else {
            return Ok(Vec::new());
        };
        let row = set.row();
        let point_in_row = |score: f64| row.lower_bound(Rank::Score(score::rank(score)), &[]);
        let runs: Vec<Range<u64>> = (shape.cells(middle).into_iter())
            .map(|cell| cell.scores())
            .map(|scores| point_in_row(scores.start)..point_in_row(scores.end))
            .collect();
        let around: u64 = runs.iter().map(|run| run.end - run.start).sum();
        if !keyspace.permits(around <= COMBINED_ELEMENTS_MAX, around * LOOKUP_UNITS) {
            return Err(TOO_MANY_POINTS);
        }
        let elements = runs.iter().flat_map(|run| row.range(run.start, run.end));
        let mut examined = 0;
        let within = elements.filter_map(|element| {
            examined += 1;
            let score = score::score_of(&element);
            let point = point_of(score);
            let meters = shape.meters_within(middle, point)?;
            Some(Found {
                member: element.member(),
                score,
                point,
                meters,
            })
        });
        let most = as_most(self.count);
        let mut found: Vec<Found<'_>> = if self.is_any {
            within.take(most).collect()
        } else {
            within.collect()
        };
        keyspace.meter().on_lookups(examined);
        let is_falling = match self.is_falling {
            None if self.count > 0 && !self.is_any => Some(false),
            asked => asked,
        };
        match is_falling {
            None => {}
            Some(false) => found.sort_by(|one, other| one.meters.total_cmp(&other.meters)),
            Some(true) => found.sort_by(|one, other| other.meters.total_cmp(&one.meters)),
        }
        found.truncate(most);
        Ok(found)
    }

    fn write_reply(&self, found: &[Found<'_>], replies: &mut Replies<'_>) {
        let options = [self.with_distance, self.with_score, self.with_point];
        let options = options.into_iter().filter(|is_told| *is_told).count();
        replies.array(found.len());
        for one in found {
            if options > 0 {
                replies.array(1 + options);
            }
            replies.bulk(&one.member);
            if self.with_distance {
                reply_distance(one.meters / self.unit, replies);
            }
            if self.with_score {
                replies.integer(one.score as i64);
            }
            if self.with_point {
                reply_coordinates(one.point, replies);
            }
        }
    }

    /// Appends the found members to `elements`, encoded as the sorted set that the STORE option writes.
    fn elements(&self, found: &[Found<'_>], mut elements: Vec<u8>) -> Vec<u8> {
        let mut keys: Vec<Vec<u8>> = (found.iter())
            .map(|one| match self.stores_distance {
                true => score::key(one.meters / self.unit, &one.member),
                false => score::key(one.score, &one.member),
            })
            .collect();
        keys.sort_unstable();
        keys.iter().for_each(|key| put(&mut elements, key, b""));
        elements
    }
}

/// Parses and runs a geo search. On an error it writes the error reply and returns `None`.
fn search<'k>(
    keyspace: &'k KeyAccess,
    key: &[u8],
    way: Way<'_>,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) -> Option<(Request, Vec<Found<'k>>)> {
    let set = look_up(keyspace, key, Kind::SortedSet, replies)?;
    let asked = SearchArgs {
        keyspace,
        set,
        args,
        way,
    };
    let searched = Request::parse(asked).and_then(|request| {
        let found = request.find(keyspace, set)?;
        Ok((request, found))
    });
    searched.map_err(|refusal| refusal.reply(replies)).ok()
}

fn read(keyspace: &KeyAccess, args: Args<'_>, form: Form, name: &[u8], replies: &mut Replies<'_>) {
    let way = Way {
        form,
        may_store: false,
        name,
    };
    if let Some((request, found)) = search(keyspace, args.get(1), way, args.skip(2), replies) {
        request.write_reply(&found, replies);
    }
}

fn georadius_ro(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    read(keyspace, args, Form::Radius, b"", replies);
}

fn georadiusbymember_ro(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    read(keyspace, args, Form::RadiusByMember, b"", replies);
}

fn geosearch(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let name: &[u8] = match args.get(0) {
        // A read that runs from the log has an empty command name.
        b"" => b"geosearch",
        name => name,
    };
    read(keyspace, args, Form::Search, name, replies);
}

/// Runs a search that may store its result under another key.
fn apply(
    keyspace: &mut KeyAccess,
    key: &[u8],
    target: Option<&[u8]>,
    way: Way<'_>,
    args: Args<'_>,
    replies: &mut Replies<'_>,
) {
    let Some((request, found)) = search(keyspace, key, way, args, replies) else {
        return;
    };
    let Some(target) = target else {
        return request.write_reply(&found, replies);
    };
    let Some(buffer) = buffer_to_store(keyspace, found.iter().map(|one| one.member.len())) else {
        return STOPPED.reply(replies);
    };
    let (elements, count) = (request.elements(&found, buffer), found.len());
    let at = keyspace.locate(target);
    keyspace.put_elements(at, Kind::SortedSet, &elements);
    replies.integer(count as i64);
}

/// Applies GEORADIUS or GEORADIUSBYMEMBER, whose option STORE or STOREDIST names the destination key.
fn apply_old(keyspace: &mut KeyAccess, form: Form, args: Args<'_>, replies: &mut Replies<'_>) {
    let (key, target) = (args.get(0), stored_key(OLD_TARGET, args));
    let way = Way {
        form,
        may_store: true,
        name: b"",
    };
    apply(keyspace, key, target, way, args.skip(1), replies);
}

fn apply_georadius(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    apply_old(keyspace, Form::Radius, args, replies);
}

fn apply_georadiusbymember(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    apply_old(keyspace, Form::RadiusByMember, args, replies);
}

/// Encodes GEOSEARCHSTORE for the log. Appends the command's name, since an error quotes the client's
/// spelling.
fn resolve_geosearchstore(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    out.begin(GEOSEARCHSTORE, args.len()).arguments(args, 1);
    out.argument(args.get(0));
    Ok(())
}

fn apply_geosearchstore(keyspace: &mut KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) {
    let (target, key, name) = (args.get(0), args.get(1), args.len() - 1);
    let Some(options) = args.part(2, name - 2) else {
        panic!("a logged GEOSEARCHSTORE of {} arguments", args.len());
    };
    let way = Way {
        form: Form::Search,
        may_store: true,
        name: args.get(name),
    };
    apply(keyspace, key, Some(target), way, options, replies);
}
