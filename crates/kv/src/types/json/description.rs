//! The type descriptor of JSON documents. Tools and files hold a document as one text.

use kvorum_json::{Document, Patch, difference, elements_of, parse};
use kvorum_keyspace::collection::Kind;
use kvorum_keyspace::{KeyAccess, Rule};
use kvorum_rdb::Part;
use kvorum_resp::answer::Elements;

use super::access::parse_text;
use crate::types::changes::{Changes, Flow, Steps, Versions, digits};
use crate::types::client::{Browsing, Copying, Page, Rows};
use crate::types::rdb::Source;
use crate::types::{CollectionType, ValueType};

pub(crate) static TYPE: ValueType = ValueType {
    name: "ReJSON-RL",
    rule: Some(Rule::Documents),
    commands: &[super::SPECS],
    collection: Some(CollectionType {
        kind: Kind::Json,
        encoding: |_| "raw",
        reply: |_, stored, _, replies| replies.bulk(&Document::text_of(stored)),
        save: |stored, _, _, sink| sink(Part::Text(&Document::text_of(stored))),
        load,
        changes,
    }),
    rdb: kvorum_rdb::Kind::Json,
    page_code: 8,
    len_command: "JSON.DEBUG MEMORY",
    preview: Browsing {
        command: "JSON.GET",
        counts_bytes: true,
        options: |_| Vec::new(),
        rows,
    },
    copying: Some(Copying {
        read: ("JSON.GET", &[]),
        width: 1,
        scan: None,
        lookup: "JSON.GET",
        // Servers format some numbers differently, so compare the canonical texts.
        confirms: |reply, args| parse(args[0]).is_ok_and(|text| reply.text() == Some(text.bytes())),
        add: ("JSON.SET", &[0]),
        single: Some(&["$"]),
        has_expiries: false,
        part: |args, _| Some(Part::Text(args[0])),
    }),
};

fn load(keyspace: &KeyAccess, source: Source<'_>) -> Option<Vec<u8>> {
    let mut elements = None;
    source(&mut |part| {
        let Part::Text(text) = part else { return None };
        elements = Some(elements_of(
            &parse_text(keyspace, text).ok()?,
            keyspace.locator(),
        ));
        Some(())
    })?;
    elements
}

/// Returns one page of the indented document for the key browser.
fn rows(page: &mut Page<'_>, reply: &mut Elements<'_>) -> Option<Rows> {
    let indentation = kvorum_json::Indentation {
        indent: b"  ",
        newline: b"\n",
        space: b" ",
    };
    let text = String::from_utf8(indentation.format(reply.text()?, u64::MAX).ok()?).ok()?;
    let [start, end] =
        [page.positions.start, page.positions.end].map(|at| text.ceil_char_boundary(at as usize));
    page.next = (end < text.len()).then(|| end.to_string());
    // Skip the usual escaping for display: serialized JSON has no control characters, and is escaped already.
    Some(vec![vec![text[start..end].to_owned()]])
}

/// Writes the commands that update a JSON document, all in one page of the diff. Another replica could not
/// resume midway, since the commands depend on which blocks the two versions share in this replica's memory.
fn changes(versions: Versions<'_>, steps: &mut Steps, out: &mut Changes<'_>) -> Flow {
    let Versions { old, new } = versions;
    steps.run(|_| {
        out.visit()?;
        if old == new {
            return Ok(());
        }
        out.count(new.len() / 4);
        let versions = Document::new(old, out.locator).zip(Document::new(new, out.locator));
        let patches = versions.and_then(|(old, new)| difference(&old, &new));
        let whole = || vec![(b"$".to_vec(), Patch::Set(Document::text_of(new)))];
        for (path, patch) in patches.unwrap_or_else(whole) {
            match patch {
                Patch::Set(text) => out.command("JSON.SET", &[&path, &text]),
                Patch::Delete => out.command("JSON.DEL", &[&path]),
                Patch::Append(text) => out.command("JSON.STRAPPEND", &[&path, &text]),
                Patch::Insert(index, items) => {
                    let head = [path, digits(index)];
                    out.command(
                        "JSON.ARRINSERT",
                        &Vec::from_iter(head.iter().chain(&items).map(Vec::as_slice)),
                    );
                }
            }
        }
        Ok(())
    })
}
