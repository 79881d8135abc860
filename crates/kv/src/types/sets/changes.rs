//! The commands that turn one version of a set into another.

use std::collections::BTreeSet;

use kvorum_keyspace::collection::Pair;

use crate::types::changes::{Changes, Flow, Steps, Versions, are_listed};

pub(super) fn changes(versions: Versions<'_>, steps: &mut Steps, out: &mut Changes<'_>) -> Flow {
    let Versions { old, new } = versions;
    if !are_listed(versions)? {
        return steps.compare(versions, out, |pair, out| match pair {
            Pair::Removed(one) => out.element("SREM", &[&one.member()]),
            Pair::Added(one) => out.element("SADD", &[&one.member()]),
            Pair::Both(..) => {}
        });
    }
    out.count(old.len() + new.len());
    let mut left = BTreeSet::from_iter(old.row().iter().map(|one| one.member()));
    for added in new.row().iter().filter(|one| !left.remove(&one.member())) {
        out.element("SADD", &[&added.member()]);
    }
    left.iter().for_each(|gone| out.element("SREM", &[gone]));
    Ok(())
}
