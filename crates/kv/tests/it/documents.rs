//! Documents against a plain tree, and at their limits.

use kvorum_base::Prng;
use kvorum_kv::{Keyspace, ValueRef};
use kvorum_resp::answer::Elements;
use kvorum_resp::{OutBuf, Replies, Version, replay};

use crate::support::{keyspace_at, request, run, seeds, view_and_load};

/// The model. The items of an array have empty names.
#[derive(Clone)]
pub(crate) enum Tree {
    Number(u64),
    Text(String),
    Array(Children),
    Object(Children),
}

type Children = Vec<(String, Tree)>;

fn name(prng: &mut Prng) -> String {
    format!(
        "\"{}{}\"",
        ["k", "k", "ø\\\"\\n.", "\\\\"][prng.index(4)],
        prng.below(300)
    )
}

fn put(members: &mut Children, name: String, value: Tree) {
    match members.iter_mut().find(|member| member.0 == name) {
        Some(member) => member.1 = value,
        None => members.push((name, value)),
    }
}

impl Tree {
    /// A value of up to about so many scalars.
    pub(crate) fn draw(prng: &mut Prng, size: u64) -> Self {
        let len = [prng.below(4), prng.below(size + 1)][prng.index(2)];
        match prng.below(2) + 2 * u64::from(size > 1) {
            0 => Self::Number(prng.below(100)),
            1 if prng.chance(1, 60) => Self::Text("long".repeat(prng.index(400))),
            1 => Self::Text("],\\\"}".repeat(prng.index(3))),
            2 => Self::Array(Self::items(prng, len, size / (len + 1))),
            _ => {
                let mut members = Vec::new();
                (0..len).for_each(|_| {
                    put(&mut members, name(prng), Self::draw(prng, size / (len + 1)));
                });
                Self::Object(members)
            }
        }
    }

    fn items(prng: &mut Prng, len: u64, size: u64) -> Children {
        (0..len)
            .map(|_| (String::new(), Self::draw(prng, size)))
            .collect()
    }

    pub(crate) fn text(&self) -> String {
        match self {
            Self::Number(number) => number.to_string(),
            Self::Text(text) => format!("\"{text}\""),
            Self::Array(items) => format!("[{}]", joined(items, "", ",")),
            Self::Object(members) => format!("{{{}}}", joined(members, ":", ",")),
        }
    }

    /// Makes a random change at or below a path, and returns the command that does the same.
    pub(crate) fn edit(&mut self, prng: &mut Prng, at: &str) -> String {
        let size = [1, 1, 1, 8, 60, 900][prng.index(6)];
        match self {
            _ if prng.chance(1, if at.ends_with('$') { 200 } else { 10 }) => {
                *self = Self::draw(prng, if at.ends_with('$') { 3000 } else { size });
                format!("JSON.SET {at} {}", self.text())
            }
            Self::Array(all) | Self::Object(all) if !all.is_empty() && prng.chance(3, 5) => {
                let drawn = [(); 3].map(|()| prng.index(all.len()));
                let index = drawn
                    .into_iter()
                    .max_by_key(|at| all[*at].1.text().len())
                    .unwrap();
                let step = match &all[index].0[..] {
                    "" => (index as i64 - [0, all.len() as i64][prng.index(2)]).to_string(),
                    name => name.to_owned(),
                };
                if prng.chance(1, 8) {
                    all.remove(index);
                    return format!("JSON.DEL {at}[{step}]");
                }
                all[index].1.edit(prng, &format!("{at}[{step}]"))
            }
            Self::Array(all) | Self::Object(all) if prng.chance(1, 15) => {
                let least = prng.below(100);
                all.retain(|child| !matches!(child.1, Self::Number(number) if number >= least));
                format!("JSON.DEL {at}[?(@>={least})]")
            }
            Self::Array(all) | Self::Object(all) if prng.chance(1, 40) => {
                all.clear();
                [format!("JSON.CLEAR {at}"), format!("JSON.DEL {at}..*")][prng.index(2)].clone()
            }
            Self::Array(items) => edit_array(items, prng, at, size),
            Self::Object(members) => edit_object(members, prng, at, size),
            Self::Number(number) => {
                *number += size;
                format!("JSON.NUMINCRBY {at} {size}")
            }
            Self::Text(text) => {
                *text += &"x".repeat(size as usize);
                format!("JSON.STRAPPEND {at} \"{}\"", "x".repeat(size as usize))
            }
        }
    }
}

fn joined(children: &Children, colon: &str, separator: &str) -> String {
    Vec::from_iter(
        children
            .iter()
            .map(|(name, value)| format!("{name}{colon}{}", value.text())),
    )
    .join(separator)
}

fn edit_array(items: &mut Children, prng: &mut Prng, at: &str, size: u64) -> String {
    let (index, len) = (prng.index(items.len() + 1), [1, size][prng.index(2)]);
    let fresh = Tree::items(prng, len, size / len);
    let (texts, end) = (
        joined(&fresh, "", " "),
        items.len().min(index + size as usize),
    );
    match prng.below(8) {
        0 if index < end => {
            items.remove(index);
            format!("JSON.ARRPOP {at} {index}")
        }
        1 if index < end => {
            *items = items[index / 4..end].to_vec();
            format!("JSON.ARRTRIM {at} {} {}", index / 4, end - 1)
        }
        2 => {
            items.drain(index..end);
            format!("JSON.DEL {at}[{index}:{end}]")
        }
        3..6 => {
            items.splice(index..index, fresh);
            format!("JSON.ARRINSERT {at} {index} {texts}")
        }
        _ => {
            items.extend(fresh);
            format!("JSON.ARRAPPEND {at} {texts}")
        }
    }
}

fn edit_object(members: &mut Children, prng: &mut Prng, at: &str, size: u64) -> String {
    if prng.chance(2, 3) {
        let (name, value) = (name(prng), Tree::draw(prng, size));
        put(members, name.clone(), value.clone());
        return format!("JSON.MSET {at}[{name}] {}", value.text());
    }
    let mut patch = Vec::new();
    (0..size).for_each(|_| put(&mut patch, name(prng), Tree::Number(prng.below(3))));
    for (name, value) in patch.clone() {
        match value {
            Tree::Number(0) => members.retain(|member| member.0 != name),
            value => put(members, name, value),
        }
    }
    format!(
        "JSON.MERGE {at} {}",
        Tree::Object(patch).text().replace(":0", ":null")
    )
}

fn text_in(keyspace: &mut Keyspace, line: &str) -> String {
    let reply = run(keyspace, line);
    String::from_utf8(Elements::new(reply.as_bytes()).text().expect(&reply).into()).unwrap()
}

/// A value that DUMP and RESTORE have carried to another key.
pub(crate) fn copy_by_payload(keyspace: &mut Keyspace, from: &str, to: &str) {
    let reply = request(keyspace, &["DUMP", from].iter().collect());
    let args = [
        b"RESTORE",
        to.as_bytes(),
        b"0",
        Elements::new(&reply).text().unwrap(),
        b"REPLACE",
    ];
    assert_eq!(request(keyspace, &args.iter().collect()), b"+OK\r\n");
}

#[test]
fn random_edits_give_the_text_of_a_plain_tree() {
    let mut most_blocks = 0;
    for seed in 0..seeds(2, 12) {
        let (prng, keyspace) = (&mut Prng::new(seed), &mut keyspace_at(1000));
        let mut model = Tree::draw(prng, [2, 3000][seed as usize % 2]);
        run(keyspace, &format!("JSON.SET d $ {}", model.text()));
        for step in 0..400 {
            let command = model.edit(prng, "d $");
            let (reply, wanted) = (run(keyspace, &command), model.text());
            assert!(
                text_in(keyspace, "JSON.GET d") == wanted,
                "{seed} {step}: {command:.200}: {reply:.99}"
            );
            let Some(ValueRef::Collection(stored)) = keyspace.get(b"d").map(|found| found.value)
            else {
                panic!("no document");
            };
            let counted = kvorum_json::Document::new(stored, keyspace.locator())
                .unwrap()
                .text_len();
            assert_eq!(counted, wanted.len() as u64, "{command:.200}");
            assert!(
                stored.logical_bytes() < 2 * counted + 1000,
                "nodes without a reference"
            );
            most_blocks = most_blocks.max(stored.len());
            match prng.below(100) {
                0 => *keyspace = view_and_load(keyspace),
                1 => copy_by_payload(keyspace, "d", "d"),
                _ => {}
            }
        }
    }
    assert!(most_blocks > 100, "{most_blocks}");
}

/// About 100 bytes for each row, half in an array and half in an object.
pub(crate) fn large_document(rows: usize) -> String {
    let row = |number| {
        format!(
            r#"{{"id":{number},"tags":["a","b"],"text":"{}"}}"#,
            "x".repeat(60)
        )
    };
    let list = Vec::from_iter((0..rows / 2).map(row)).join(",");
    let map = Vec::from_iter((0..rows / 2).map(|number| format!("\"k{number}\":{}", row(number))))
        .join(",");
    format!(r#"{{"list":[{list}],"map":{{{map}}}}}"#)
}

/// Writes to a [`large_document`] of at least 10,000 rows under the key `a`.
pub(crate) const PATH_WRITES: [&str; 7] = [
    "JSON.SET a $.list[4000].text \"new\"",
    "JSON.NUMINCRBY a $.map.k4000.id 1",
    "JSON.SET a $.map.fresh [1]",
    "JSON.DEL a $.map.k77",
    "JSON.ARRINSERT a $.list 2500 true",
    "JSON.ARRAPPEND a $.list 1",
    "JSON.ARRTRIM a $.list 1 -1",
];

#[test]
fn the_work_of_a_path_write_does_not_follow_the_size() {
    let (keyspace, text) = (&mut keyspace_at(1000), large_document(100_000));
    run(keyspace, &format!("JSON.SET a $ {text}"));
    assert!(keyspace.logical_bytes() < text.len() as u64 * 11 / 10);
    for write in PATH_WRITES {
        let before = keyspace.meter().certain();
        assert!(!run(keyspace, write).starts_with('-'));
        assert!(keyspace.meter().certain() - before < 25_000, "{write}");
    }
}

#[test]
fn a_write_beyond_a_limit_changes_nothing() {
    let keyspace = &mut keyspace_at(1000);
    let (deep, long) = (
        "[".repeat(127) + &"]".repeat(127),
        format!("\"{}\"", "x".repeat(17_000_000)),
    );
    let text = format!(r#"{{"a":[1,18446744073709551615],"deep":{deep},"long":{long}}}"#);
    run(keyspace, &format!("JSON.SET d $ {text}"));
    for (write, cause) in [
        (format!("JSON.ARRAPPEND d $.a {deep}"), "128 levels"),
        (format!("JSON.MERGE d $.a[0] {deep}"), "128 levels"),
        (format!("JSON.SET d $.b {long}"), "32000000 bytes"),
        (
            format!("JSON.MSET d $.long 1 d $.long {long}"),
            "32000000 bytes",
        ),
        ("JSON.NUMINCRBY d $.a[*] 1".into(), "overflow"),
        ("JSON.ARRINSERT d $..* 2 0".into(), "out of bounds"),
        ("JSON.MSET d $.a 1 d $.b {".into(), "column 2"),
    ] {
        assert!(run(keyspace, &write).contains(cause), "{write:.60}");
        assert!(text_in(keyspace, "JSON.GET d") == text, "{write:.60}");
    }
    assert_eq!(
        run(keyspace, &format!("JSON.SET d $.long {long}")),
        "+OK\r\n"
    );
}

#[test]
fn clients_and_scripts_get_the_shape_of_their_version() {
    let keyspace = &mut keyspace_at(1000);
    run(keyspace, "JSON.SET d $ [1,true]");
    let stored = run(keyspace, "JSON.NUMINCRBY d $.* 0.5");
    for (version, wanted) in [
        (Version::Resp2, "$10\r\n[1.5,null]\r\n"),
        (Version::Resp3, "*2\r\n,1.5\r\n_\r\n"),
    ] {
        let mut out = OutBuf::new();
        replay(stored.as_bytes(), &mut Replies::client(&mut out, version));
        assert_eq!(out.to_vec(), wanted.as_bytes());
    }
    for (version, wanted) in [(2, "$5\r\narray\r\n"), (3, "*1\r\n$5\r\narray\r\n")] {
        assert_eq!(
            run(
                keyspace,
                &format!("EVAL redis.setresp({version})return(redis.call('JSON.TYPE','d')) 1 d")
            ),
            wanted
        );
    }
}
