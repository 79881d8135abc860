//! Values as the parts of [`kvorum_rdb`]: the code that the types' `save` and `load` share.

use kvorum_base::UnixMillis;
use kvorum_keyspace::ValueRef;
use kvorum_keyspace::collection::encoding::Record;
use kvorum_keyspace::collection::{CollectionRef, Element, Fields, Kind, order, score};
use kvorum_rdb::Part;

use super::CollectionType;

/// The position of an RDB part within its value, at which saving can resume. All zero for the first part.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct PartPosition {
    /// The index of the next element to save. In a stream, the indexes after the entries stand for its
    /// counters, and then three per consumer group: the group, its consumers, its pending entries. A stream
    /// that has seen XNACK or an idempotent XADD has a fourth per group, for released entries, and two final
    /// ones, for the idempotency settings and the remembered XADDs.
    pub(crate) step: u64,
    /// The position inside a stream's `step`: a pending entry's id, or else the index of a consumer, released
    /// entry or idempotent XADD.
    pub(crate) within: (u64, u64),
}

/// A callback that receives the next RDB part of a value, such as an element. It returns `None` to stop.
pub(crate) type Sink<'a> = &'a mut dyn FnMut(Part<'_>) -> Option<()>;
/// Feeds all parts of a value to a sink. Returns `None` if the sink stops or the bytes are invalid.
pub(crate) type Source<'a> = &'a mut dyn FnMut(Sink<'_>) -> Option<()>;

/// Returns true if a value is a hash in which some unexpired field has a TTL.
pub(crate) fn is_timed(value: ValueRef<'_>, clock: UnixMillis) -> bool {
    let has_one = |fields: Fields<'_>| {
        fields.expired_len() == 0 || fields.iter().any(|field| field.expiry.is_some())
    };
    matches!(value, ValueRef::Collection(all) if all.has_expiries() && has_one(all.fields(clock)))
}

/// Returns true if a value is a stream that needs the RDB format of Redis 8.8.
pub(crate) fn is_extended(value: ValueRef<'_>, clock: UnixMillis) -> bool {
    matches!(value, ValueRef::Collection(all)
        if all.kind() == Kind::Stream && all.as_stream().needs_extension(clock.get()))
}

/// Emits the parts of a value from `position` on. If the sink stops, `position` is that of the refused part.
pub(crate) fn save(
    value: ValueRef<'_>,
    clock: UnixMillis,
    position: &mut PartPosition,
    sink: Sink<'_>,
) -> Option<()> {
    match value {
        ValueRef::String(text) => sink(Part::Text(&text.whole())),
        ValueRef::Collection(all) => (CollectionType::of(all).save)(all, clock, position, sink),
    }
}

/// Saves a collection with one part per element, resuming at `position`.
pub(super) fn save_each(
    collection: CollectionRef<'_>,
    position: &mut PartPosition,
    mut save: impl FnMut(Element<'_>) -> Option<()>,
) -> Option<()> {
    for element in collection.row().range(position.step, u64::MAX) {
        save(element)?;
        position.step += 1;
    }
    Some(())
}

/// The key, value and expiry time of an element.
type Member = (Vec<u8>, Vec<u8>, Option<UnixMillis>);

/// Builds a collection from RDB parts, one member from each; `None` for an invalid or duplicate member.
pub(super) fn load_members(
    kind: Kind,
    source: Source<'_>,
    member_of: impl Fn(Part<'_>) -> Option<Member>,
) -> Option<Vec<u8>> {
    let mut members = Vec::new();
    source(&mut |part| member_of(part).map(|member| members.push(member)))?;
    let elements = members.iter().map(|(key, value, expiry)| Record {
        key,
        value,
        expiry: *expiry,
    });
    let is_scored = kind == Kind::SortedSet;
    let mut names = Vec::from_iter(elements.clone().map(|one| match is_scored {
        true => score::parts_of(one.key).1,
        false => one.key,
    }));
    names.sort_unstable();
    let are_distinct = names.is_sorted_by(|one, next| one < next);
    are_distinct.then(|| order::arranged(kind, elements.collect(), !is_scored))
}
