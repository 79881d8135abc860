//! The file of a batch.
//!
//! ```text
//! | "KVJOURNL" | a frame with the header, as JSON | the frames of deletes | the frames of writes |
//! ```
//!
//! An object store supports create-if-absent only for small objects. So the frames of a large batch are a
//! file of their own, the *body*, which is written first.

use std::io::{self, Read};

use kvorum_base::name::DATABASES;
use kvorum_kv::ranges::is_among;
use serde::{Deserialize, Serialize};

use super::frames::{pack, unpack};
use super::history::History;
use crate::error::{Error, Result, failed};
use crate::file::open::Opened;
use crate::libraries::Libraries;
use crate::moment::View;

const MAGIC: &[u8] = b"KVJOURNL";
pub(super) const FORMAT: u32 = 1;

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct BatchId {
    pub(crate) number: u64,
    /// A random number, which tells apart batches with the same number from different writers or journals.
    pub(crate) nonce: u32,
}

/// The header of a batch of changes. It also describes the cluster's state after those changes.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(super) format: u32,
    pub(crate) id: BatchId,
    /// The previous batch; `None` at the journal's start or after a gap. Such a first batch has no commands.
    pub(crate) parent: Option<BatchId>,
    /// The number of the first batch in the gapless run of batches that this one belongs to.
    pub(crate) span_start: u64,
    /// The latest time at which the cluster is known to have still been in the previous batch's state.
    pub(crate) previous_ms: u64,
    pub(crate) moment_ms: u64,
    pub(crate) every_ms: u64,
    /// About how many keys the cluster had.
    pub(crate) keys: u64,
    /// A bit for each database that keeps its keys sorted.
    pub(crate) ordered: u16,
    /// The value of the metadata entry that closes the cluster to clients; `None` if the cluster was open.
    pub(crate) closed: Option<String>,
    /// Identifies the cluster's last forced recovery from a lost majority; 0 if none. Old batches lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) recovery: Option<u32>,
    /// The newest of the timestamps that the journal periodically writes into the cluster, so that a reader
    /// can detect a rollback (see [history](super::history)). Old batches have 0.
    #[serde(default)]
    pub(crate) stamp_ms: u64,
    /// The functions, users and settings. Present only if they have changed since the previous batch, or if a
    /// full backup was taken from the same snapshot as this batch.
    pub(crate) definitions: Option<Definitions>,
    /// The shard snapshots taken for this batch. A new journal writer records the changes since them.
    pub(super) views: Vec<View>,
    /// The names of obsolete shard snapshots that still existed. A later journal writer releases them.
    pub(super) retired: Vec<String>,
    pub(crate) delete_frames: u64,
    pub(crate) frames: u64,
    pub(super) has_body: bool,
}

/// The contents of a backup other than its keys.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Definitions {
    /// The source code of each function library.
    pub(crate) libraries: Vec<Vec<u8>>,
    /// The users and settings, as names and values of rows in the cluster's system catalog.
    pub(crate) rows: Vec<(Vec<u8>, Vec<u8>)>,
    /// The SHA-256 of the `--password` of the node that wrote this, in hexadecimal digits; empty without one.
    /// Only a standby cluster uses it. Old batches have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) password_hash: Option<String>,
    /// Where the cluster's data came from. Old batches do not say.
    #[serde(default)]
    pub(crate) history: History,
}

pub(crate) struct Batch {
    pub(crate) header: Header,
    path: String,
    packed: Vec<u8>,
    pub(super) body: Option<Opened>,
}

impl Header {
    /// Returns where the cluster's data came from. Only a batch with `definitions` records that.
    pub(crate) fn history(&self) -> History {
        (self.definitions.as_ref())
            .map(|all| all.history.clone())
            .unwrap_or_default()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        [MAGIC, &pack(serde_json::json!(self).to_string().as_bytes())].concat()
    }
}

impl Definitions {
    pub(crate) fn to_libraries(&self) -> Libraries {
        let mut libraries = Libraries::default();
        self.libraries
            .iter()
            .for_each(|source| libraries.add(source.clone()));
        libraries
    }
}

impl Batch {
    pub(super) fn decode(path: String, bytes: &[u8]) -> Result<Self> {
        let mut rest = bytes.strip_prefix(MAGIC).ok_or_else(|| damaged(&path))?;
        let plain = unpack(&mut rest).map_err(|_| damaged(&path))?;
        let header: serde_json::Value =
            serde_json::from_slice(&plain).map_err(|_| damaged(&path))?;
        if header["format"] != FORMAT {
            return Err(failed!("a newer kvorum wrote {path}: use that version"));
        }
        Ok(Self {
            header: serde_json::from_value(header).map_err(|_| damaged(&path))?,
            path,
            packed: rest.to_vec(),
            body: None,
        })
    }

    /// Verifies a batch's compressed blocks of commands one by one, and passes them decompressed to `take`.
    pub(crate) fn each_frame(&self, mut take: impl FnMut(Vec<u8>) -> Result<()>) -> Result<()> {
        let mut from: Box<dyn Read> = match &self.body {
            Some(body) => Box::new(body.rest(0)),
            None => Box::new(&self.packed[..]),
        };
        (0..self.header.frames).try_for_each(|_| {
            take(unpack(&mut from).map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => damaged(&self.path),
                _ => Error::Read(self.path.clone().into(), error),
            })?)
        })
    }
}

pub(super) fn damaged(path: &str) -> Error {
    Error::BrokenJournal(format!("the batch {path} is damaged"))
}

pub(crate) fn databases_in(bits: u16) -> impl Iterator<Item = u8> {
    (0..DATABASES).filter(move |database| is_among(bits, *database))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands_of(file: &[u8]) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        Batch::decode(String::new(), file)?.each_frame(|plain| {
            all.extend(plain);
            Ok(())
        })?;
        Ok(all)
    }

    #[test]
    fn the_first_format_is_read_and_any_damage_is_noticed() {
        let header = r#"{"format":1,"id":{"number":2,"nonce":7},"parent":{"number":1,"nonce":5},
            "span_start":1,"previous_ms":1,"moment_ms":2,"every_ms":1000,"keys":0,"ordered":0,"closed":null,
            "definitions":{"libraries":[[97]],"rows":[[[115],[49]]]},
            "views":[{"name":"v","slots":[[0,16383]]}],"retired":["u"],
            "delete_frames":1,"frames":1,"has_body":false}"#;
        assert_eq!(pack(b"abc")[4..], *b"\x04\0\0\0\x03\0\0\0\x30abc");
        let file = [b"KVJOURNL", &pack(header.as_bytes())[..], &pack(b"abc")].concat();
        assert_eq!(commands_of(&file).unwrap(), b"abc");
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1 << (at % 8);
            for wrong in [&flipped, &file[..at]] {
                assert!(
                    matches!(commands_of(wrong), Err(Error::BrokenJournal(_))),
                    "{at}"
                );
            }
        }
    }
}
