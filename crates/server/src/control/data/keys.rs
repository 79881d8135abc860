//! The key browser and the slow log. They run a fixed set of commands, all of which only read.

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use kvorum_base::name::{DATABASES, name_of};
use kvorum_kv::types::{Page, ValueType};
use kvorum_resp::answer::Elements;
use kvorum_secret::{from_hex, to_hex};
use serde::{Deserialize, Serialize};

use super::viewer::{Viewer, each, value};
use super::{Refusal, escaped, shown, type_label, unavailable};

/// A page of keys ends at this number of keys, or after `SCANS_MAX` calls of SCAN.
const PAGE_KEYS: usize = 50;
const SCANS_MAX: usize = 50;
/// Elements requested for a page of a collection; fewer if they would exceed `PAGE_BYTES`.
const PAGE_ELEMENTS: i64 = 100;
const PAGE_BYTES: i64 = 1 << 20;
/// Bytes in a page of a string.
const STRING_BYTES: i64 = 16 << 10;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Wanted {
    database: u8,
    /// The SCAN pattern, when listing keys.
    pattern: String,
    /// The key in hexadecimal. A list has it on its first page, even if the pattern does not match it.
    hex: String,
    /// The field `next` of the previous page.
    cursor: Option<String>,
}

/// A key's metadata. A field is `None` if the user may not read it.
#[derive(Serialize)]
struct Key {
    key: String,
    hex: String,
    #[serde(rename = "type")]
    kind: String,
    type_label: String,
    bytes: Option<i64>,
    /// -1 for a key that does not expire.
    ttl_ms: Option<i64>,
}

#[derive(Serialize)]
pub(super) struct Keys {
    keys: Vec<Key>,
    next: Option<String>,
}

#[derive(Serialize)]
pub(super) struct Value {
    #[serde(flatten)]
    key: Key,
    /// The length of the value: the bytes of a string, or the number of elements of a collection.
    length: i64,
    rows: Vec<Vec<String>>,
    next: Option<String>,
}

#[derive(Serialize)]
pub(super) struct SlowRequest {
    id: i64,
    at_ms: i64,
    took_us: i64,
    arguments: Vec<String>,
    client: String,
    client_name: String,
}

pub(super) async fn slow_log(viewer: Viewer) -> Result<Json<Vec<SlowRequest>>, Refusal> {
    let entry = |reply: &mut Elements<'_>| {
        reply.array()?;
        Some(SlowRequest {
            id: reply.integer()?,
            at_ms: reply.integer()?.saturating_mul(1000),
            took_us: reply.integer()?,
            arguments: each(reply, text)?,
            client: text(reply)?,
            client_name: text(reply)?,
        })
    };
    viewer
        .read(0, &[b"SLOWLOG", b"GET", b"128"], |reply| each(reply, entry))
        .await
        .map(Json)
}

pub(super) async fn list(
    viewer: Viewer,
    Query(wanted): Query<Wanted>,
) -> Result<Json<Keys>, Refusal> {
    let database = wanted.database()?;
    let pattern = if wanted.pattern.is_empty() {
        "*"
    } else {
        &wanted.pattern
    };
    let is_first_page = wanted.cursor.is_none();
    let may_see = |key: &[u8]| {
        viewer
            .permissions
            .allow(&[b"TYPE", &name_of(database, key)])
    };
    let (mut cursor, mut keys) = (wanted.cursor.unwrap_or_else(|| "0".to_owned()), Vec::new());
    for scans in 1..=SCANS_MAX {
        // Raise COUNT with each SCAN call, so that a pattern with few matches needs few calls.
        let count = (scans * PAGE_KEYS).to_string();
        let scan = ["SCAN", &cursor, "MATCH", pattern, "COUNT", &count].map(str::as_bytes);
        cursor = viewer
            .read(database, &scan, |reply| {
                reply.array()?;
                let cursor = text(reply);
                let found = each(reply, Elements::text)?.into_iter();
                keys.extend(found.filter(|key| may_see(key)).map(<[u8]>::to_vec));
                cursor
            })
            .await?;
        if cursor == "0" || keys.len() >= PAGE_KEYS {
            break;
        }
    }
    if !wanted.hex.is_empty() {
        let name = bytes_of(&wanted.hex)?;
        keys.retain(|key| *key != name);
        keys.extend((is_first_page && may_see(&name)).then_some(name));
    }
    keys.sort();
    Ok(Json(Keys {
        keys: describe(&viewer, database, &keys).await?,
        next: (cursor != "0").then_some(cursor),
    }))
}

/// Returns the metadata of `keys`, skipping missing keys.
async fn describe(viewer: &Viewer, database: u8, keys: &[Vec<u8>]) -> Result<Vec<Key>, Refusal> {
    let mut commands: Vec<Vec<&[u8]>> = Vec::new();
    for key in keys {
        commands.extend([
            vec![&b"TYPE"[..], key],
            vec![b"MEMORY", b"USAGE", key],
            vec![b"PTTL", key],
        ]);
    }
    let (replies, mut found) = (viewer.query(database, &commands).await?, Vec::new());
    for (key, [kind, bytes, ttl_ms]) in keys.iter().zip(replies.as_chunks().0) {
        found.extend(
            text(&mut value(kind)?)
                .filter(|kind| kind != "none")
                .map(|kind| Key {
                    key: shown(key),
                    hex: to_hex(key),
                    type_label: type_label(&kind).to_owned(),
                    kind,
                    bytes: Elements::new(bytes).integer(),
                    ttl_ms: Elements::new(ttl_ms).integer(),
                }),
        );
    }
    Ok(found)
}

pub(super) async fn one(
    viewer: Viewer,
    Query(wanted): Query<Wanted>,
) -> Result<Json<Value>, Refusal> {
    let (database, name) = (wanted.database()?, bytes_of(&wanted.hex)?);
    let key = describe(&viewer, database, std::slice::from_ref(&name))
        .await?
        .pop();
    let key = key.ok_or((StatusCode::NOT_FOUND, "There is no such key.\n".to_owned()))?;
    let described = ValueType::named(key.kind.as_bytes())
        .ok_or_else(|| unavailable("This node does not know the key's type.\n"))?;
    let (preview, read) = (&described.preview, described.preview.command.as_bytes());
    let length = viewer
        .read(database, &described.len_request(&name), |reply| {
            reply.integer()
        })
        .await?;
    let count = match preview.counts_bytes {
        true => STRING_BYTES,
        false => (PAGE_BYTES * length / key.bytes.unwrap_or(0).max(1)).clamp(1, PAGE_ELEMENTS),
    };
    let cursor = wanted.cursor.as_deref().unwrap_or("0");
    let start = i64::from(cursor.parse::<u32>().unwrap_or(0));
    let end = start + count;
    let mut page = Page {
        cursor,
        positions: start..end,
        next: (end < length).then(|| end.to_string()),
        escape: escaped,
        abridge: shown,
    };
    let (options, mut command) = ((preview.options)(&page), vec![read, &name]);
    command.extend(options.iter().map(String::as_bytes));
    let rows = viewer
        .read(database, &command, |reply| (preview.rows)(&mut page, reply))
        .await?;
    Ok(Json(Value {
        key,
        length,
        rows,
        next: page.next,
    }))
}

impl Wanted {
    fn database(&self) -> Result<u8, Refusal> {
        let wrong = || {
            (
                StatusCode::BAD_REQUEST,
                format!("There are only {DATABASES} databases.\n"),
            )
        };
        (self.database < DATABASES)
            .then_some(self.database)
            .ok_or_else(wrong)
    }
}

fn text(reply: &mut Elements<'_>) -> Option<String> {
    reply.text().map(shown)
}

pub(super) fn bytes_of(hex: &str) -> Result<Vec<u8>, Refusal> {
    let bytes = (0..hex.len())
        .step_by(2)
        .map(|at| Some(from_hex::<1>(hex.get(at..at + 2)?)?[0]));
    bytes.collect::<Option<_>>().ok_or((
        StatusCode::BAD_REQUEST,
        "Write each byte as two hexadecimal digits.\n".to_owned(),
    ))
}
