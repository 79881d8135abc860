//! A zip archive as a folder: each member is an input of its own, named ARCHIVE/MEMBER.
//!
//! The directory is read once, when the job is planned. A map goes straight to the bytes of its member.

use std::io::{self, BufReader, Read};

use flate2::CrcReader;
use flate2::read::DeflateDecoder;
use serde::{Deserialize, Serialize};
use zip::{CompressionMethod, ZipArchive};

use crate::error::{Error, Result};
use crate::input::kind::refusal;
use crate::input::name::is_data;
use crate::input::source;
use crate::input::split::Chunk;

/// The members that identify an office document, which is a zip archive too.
const OFFICE: [&str; 2] = ["[Content_Types].xml", "META-INF/manifest.xml"];

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) name: String,
    /// The offset of the member's stored bytes in the archive.
    at: u64,
    deflated: bool,
    crc: u32,
}

/// Returns a chunk of input for each file in a zip archive that is data.
pub(crate) fn members(archive: &Chunk) -> Result<Vec<Chunk>> {
    let refuse = |why: &str| Error::new(format!("the zip archive {}: {why}", archive.name()));
    let damaged = |error: zip::result::ZipError| refuse(&error.to_string());
    let mut zip = ZipArchive::new(BufReader::new(source::open(archive, 0, 0)?)).map_err(damaged)?;
    let mut chunks = Vec::new();
    for index in 0..zip.len() {
        let file = zip.by_index_raw(index).map_err(damaged)?;
        let name = file.name().map_err(damaged)?.into_owned();
        if OFFICE.contains(&name.as_str()) {
            return Err(refusal(&archive.name(), "an office document"));
        }
        let mut is_wanted = file.is_file();
        for part in name.split('/').filter(|part| !matches!(*part, "." | "..")) {
            is_wanted = is_wanted && is_data(&archive.name(), part)?;
        }
        if !is_wanted {
            continue;
        }
        let deflated = file.compression() == CompressionMethod::DEFLATE;
        let readable =
            !file.encrypted() && (deflated || file.compression() == CompressionMethod::STORE);
        let Some(at) = file
            .data_start()
            .filter(|_| readable && file.compressed_size() <= archive.end)
        else {
            return Err(refuse(&format!(
                "{name} is encrypted, or not packed by deflate: unpack it first"
            )));
        };
        chunks.push(Chunk {
            end: file.compressed_size(),
            member: Some(Member {
                name,
                at,
                deflated,
                crc: file.crc32(),
            }),
            ..archive.clone()
        });
    }
    if chunks.is_empty() {
        return Err(refuse("it holds no file"));
    }
    Ok(chunks)
}

/// Opens the file in a zip archive that this chunk names, decompressed and checked against its CRC.
pub(crate) fn open(chunk: &Chunk, member: &Member) -> Result<Box<dyn Read>> {
    let stored = source::open(chunk, member.at, member.at + chunk.end)?.take(chunk.end);
    let bytes: Box<dyn Read> = if member.deflated {
        Box::new(DeflateDecoder::new(stored))
    } else {
        Box::new(stored)
    };
    Ok(Box::new(Checked(CrcReader::new(bytes), member.crc)))
}

/// A reader that verifies a checksum at its end.
struct Checked(CrcReader<Box<dyn Read>>, u32);

impl Read for Checked {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(into)?;
        if read == 0 && !into.is_empty() && self.0.crc().sum() != self.1 {
            return Err(io::Error::other("its checksum is wrong"));
        }
        Ok(read)
    }
}
