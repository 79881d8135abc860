//! The commands that turn one version of a hash into another. A small hash keeps the order of its fields.

use kvorum_keyspace::collection::{Element, Pair};

use crate::types::changes::{Changes, Flow, Steps, Versions, are_listed, digits};

pub(super) fn changes(versions: Versions<'_>, steps: &mut Steps, out: &mut Changes<'_>) -> Flow {
    let Versions { old, new } = versions;
    if !are_listed(versions)? {
        return steps.compare(versions, out, put);
    }
    out.count(old.len() + new.len());
    // A small hash keeps insertion order. So `new` has the fields kept from `old` first, then the added ones.
    let (mut fields, old_clock) = (new.fields(out.view.taken).iter().peekable(), out.old_clock);
    for before in old.row().iter() {
        let after =
            fields.next_if(|one| one.member() == before.member() && !before.has_expired(old_clock));
        put(
            after.map_or(Pair::Removed(before), |after| Pair::Both(before, after)),
            out,
        );
    }
    fields.for_each(|field| put(Pair::Added(field), out));
    Ok(())
}

fn put(pair: Pair<Element<'_>>, out: &mut Changes<'_>) {
    let field = pair.latest();
    let (name, has_expired) = (field.member(), field.has_expired(out.view.taken));
    match pair {
        Pair::Both(before, after) if before == after => {}
        Pair::Added(_) if has_expired => {}
        Pair::Added(_) | Pair::Both(..) if !has_expired => {
            out.element("HSET", &[&name, &field.value.bytes()]);
            if let Some(expiry) = field.expiry {
                out.command(
                    "HPEXPIREAT",
                    &[&digits(expiry.get()), b"FIELDS", b"1", &name],
                );
            }
        }
        _ => out.element("HDEL", &[&name]),
    }
}
