//! Geospatial commands: locations are members of sorted sets, with geohashes as scores.
//!
//! So all commands on sorted sets work on them. Locations are accurate to less than a meter, and distances
//! assume a sphere.

use kvorum_keyspace::KeyAccess;
use kvorum_keyspace::collection::{CollectionRef, Kind};
use kvorum_resp::{Args, Keyword, Replies};

use crate::encode::Encoder;
use crate::refusal::{Done, NOT_A_FLOAT, Refusal, SYNTAX, fixed, refusing};
use crate::spec::{Clock, Cost, Flags, Group, ONE_KEY, Spec};
use crate::types::collections::typed;
use crate::types::sorted_sets::{ZADD, apply_zadd, how, parse_score};
use cells::{CUTS_MAX, Cell, Coordinates, SQUARE, WHOLE, meters, point_of, score_of};

mod cells;
mod search;

pub(crate) use search::SPECS as SEARCHES;

const GEODIST: u16 = 210;
const GEOHASH: u16 = 211;
const GEOPOS: u16 = 212;

const UNKNOWN_UNIT: Refusal = fixed("ERR unsupported unit provided. please use M, KM, FT, MI");

const READ_ACCESS: &[&str] = &["RO", "access"];
const PER_MEMBER: &str = "O(N log M) for N members that are named, of M";

pub(crate) const SPECS: &[Spec] = &[
    Spec::write(0, "geoadd", -5, resolve_geoadd, apply_zadd)
        .flags(Flags::DENYOOM)
        .keys(ONE_KEY, &["RW", "update"])
        .docs(Group::Geo, "3.2.0")
        .summary("Adds or updates locations in a sorted set.")
        .complexity(PER_MEMBER),
    Spec::read(GEODIST, "geodist", -4, refusing!(geodist))
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::Geo, "3.2.0")
        .summary("Measures the distance between two members.")
        .complexity("O(log N) in the number of members"),
    Spec::read(GEOHASH, "geohash", -2, refusing!(geohash))
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::Geo, "3.2.0")
        .summary("Returns the geohashes of members.")
        .complexity(PER_MEMBER),
    Spec::read(GEOPOS, "geopos", -2, refusing!(geopos))
        .keys(ONE_KEY, READ_ACCESS)
        .clock(Clock::Unused)
        .cost(|_| Cost::Reply)
        .docs(Group::Geo, "3.2.0")
        .summary("Returns the coordinates of members.")
        .complexity(PER_MEMBER),
];

fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Coordinates, Refusal> {
    let longitude = parse_score(longitude).ok_or(NOT_A_FLOAT)?;
    let latitude = parse_score(latitude).ok_or(NOT_A_FLOAT)?;
    let point = Coordinates {
        longitude,
        latitude,
    };
    if SQUARE.has(point) {
        return Ok(point);
    }
    Err(Refusal::new(format!(
        "ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
    )))
}

/// Parses a unit of distance, and returns its length in meters.
fn parse_unit(text: &[u8]) -> Result<f64, Refusal> {
    match &*Keyword::of(text) {
        b"m" => Ok(1.0),
        b"km" => Ok(1000.0),
        b"ft" => Ok(0.3048),
        b"mi" => Ok(1609.34),
        _ => Err(UNKNOWN_UNIT),
    }
}

/// Encodes GEOADD as a ZADD whose scores are the geohashes.
fn resolve_geoadd(args: Args<'_>, out: &mut Encoder<'_>) -> Result<(), Refusal> {
    let options = [("nx", how::NX), ("xx", how::XX), ("ch", how::CH)];
    let (mut flags, mut rest) = (0, args.cursor_from(2));
    while let Some((_, flag)) = options.iter().find(|(name, _)| rest.accept(name)) {
        flags |= flag;
    }
    let points = rest.rest();
    let is_both = flags & how::NX != 0 && flags & how::XX != 0;
    if points.is_empty() || !points.len().is_multiple_of(3) || is_both {
        return Err(SYNTAX);
    }
    out.begin(ZADD, 2 + points.len() / 3 * 2)
        .argument(args.get(1))
        .argument(&[flags]);
    for at in (0..points.len()).step_by(3) {
        let point = parse_point(points.get(at), points.get(at + 1))?;
        out.argument(&score_of(point).to_bits().to_le_bytes())
            .argument(points.get(at + 2));
    }
    Ok(())
}

fn find_point(keyspace: &KeyAccess, set: CollectionRef<'_>, member: &[u8]) -> Option<Coordinates> {
    set.score_of(keyspace.locator(), member).map(point_of)
}

/// Replies a distance with four decimals.
fn reply_distance(distance: f64, replies: &mut Replies<'_>) {
    let parts = (distance * 10_000.0).round_ties_even() as u64;
    let text = format!("{}.{:04}", parts / 10_000, parts % 10_000);
    replies.bulk(text.as_bytes());
}

/// Replies both coordinates at full precision, without trailing zeros.
fn reply_coordinates(point: Coordinates, replies: &mut Replies<'_>) {
    replies.array(2);
    for number in [point.longitude, point.latitude] {
        let text = format!("{number:.17}");
        let text = text.trim_end_matches('0').trim_end_matches('.');
        replies.decimal(if text == "-0" { "0" } else { text });
    }
}

fn geodist(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let unit = match args.len() {
        4 => 1.0,
        5 => parse_unit(args.get(4))?,
        _ => return Err(SYNTAX),
    };
    let set = typed(keyspace.get(args.get(1)), Kind::SortedSet)?;
    let [one, other] = [2, 3].map(|at| find_point(keyspace, set, args.get(at)));
    match (one, other) {
        (Some(one), Some(other)) => reply_distance(meters(one, other) / unit, replies),
        _ => replies.null(),
    }
    Ok(())
}

fn geohash(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
    /// The length of a GEOHASH string. Each letter encodes five bits; missing bits at the end are zeros.
    const GEOHASH_LETTERS: u32 = 11;
    let set = typed(keyspace.get(args.get(1)), Kind::SortedSet)?;
    keyspace.meter().on_lookups(args.len() as u64 - 2);
    replies.array(args.len() - 2);
    for member in args.iter().skip(2) {
        let Some(point) = find_point(keyspace, set, member) else {
            replies.null();
            continue;
        };
        let bits = Cell::of(point, WHOLE, CUTS_MAX).bits;
        let letter = |at: u32| match (2 * CUTS_MAX).checked_sub(5 * (at + 1)) {
            Some(unused) => LETTERS[(bits >> unused) as usize % LETTERS.len()],
            None => LETTERS[0],
        };
        let text: Vec<u8> = (0..GEOHASH_LETTERS).map(letter).collect();
        replies.bulk(&text);
    }
    Ok(())
}

fn geopos(keyspace: &KeyAccess, args: Args<'_>, replies: &mut Replies<'_>) -> Done {
    let set = typed(keyspace.get(args.get(1)), Kind::SortedSet)?;
    keyspace.meter().on_lookups(args.len() as u64 - 2);
    replies.array(args.len() - 2);
    for member in args.iter().skip(2) {
        match find_point(keyspace, set, member) {
            Some(point) => reply_coordinates(point, replies),
            None => replies.null_array(),
        }
    }
    Ok(())
}
