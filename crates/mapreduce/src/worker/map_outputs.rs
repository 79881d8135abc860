//! Serves the outputs of maps to other workers, and fetches theirs.
//!
//! A worker of a cluster keeps the run files of its maps and serves them, a partition at a time. A connection
//! begins with the proof of the secret. Then each request is a frame, and its answer is a frame followed by
//! the announced bytes: the segments of the partition, as they are in the file. Nothing is checked in
//! transit: each block carries a CRC, which its reader verifies.
//!
//! A reduce fetches all of its partition into one file before it merges, so that it holds no connection while
//! its function runs, and the merge is that of local files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::io::{self, Read};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::coordinator::{AttemptId, Phase};
use crate::error::{Error, Result};
use crate::host::connections::{begin, bind};
use crate::proof;
use crate::shuffle::run::{RunFile, Segment, SegmentReader};
use crate::store::JobId;
use crate::store::client::dial;
use crate::wire::{self, Input};
use crate::worker::pulse::Pulse;
use crate::worker::station::Station;
use kvorum_secret::Secret;
use kvorum_tls::blocking::Stream;

/// The label that workers include in their handshake's MAC, so that it is valid only for fetching map
/// outputs.
const PURPOSE: &str = "outputs of maps";
/// The timeout for connecting, and for each read. A slower worker counts as gone, and its maps run again.
const TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const COPY_BYTES: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
struct Want {
    job: String,
    attempt: AttemptId,
    partition: u32,
}

/// The header of a response.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Have {
    /// The lengths in bytes, and the numbers of pairs, of the segments that follow.
    Segments(Vec<(u64, u64)>),
    /// The reason why the segments cannot be served.
    Nothing(String),
}

/// Serves the map outputs below `dir`, in a folder for each job, until the process ends. Returns the address.
pub(crate) fn open(listen: &str, secret: &Secret, dir: &Path) -> Result<String> {
    let (listener, address) = bind(listen, kvorum_tls::of_process())?;
    let (secret, dir) = (secret.clone(), dir.to_owned());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(stream) = stream else {
                std::thread::sleep(Duration::from_millis(10));
                continue;
            };
            let (secret, dir) = (secret.clone(), dir.clone());
            // Ignore a broken connection: the worker at its other end handles that.
            std::thread::spawn(move || serve(stream, &secret, &dir).ok());
        }
    });
    Ok(address)
}

fn serve(stream: TcpStream, secret: &Secret, dir: &Path) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(IDLE_TIMEOUT))?;
    let mut stream = begin(stream, kvorum_tls::of_process())?;
    proof::accept(secret, &mut stream, PURPOSE)?;
    stream.socket().set_read_timeout(Some(IDLE_TIMEOUT))?;
    let mut bytes = vec![0; COPY_BYTES];
    while let Some(want) = wire::receive::<Want>(&mut stream)? {
        let run = match find(&want, dir) {
            Ok(run) => run,
            Err(reason) => {
                wire::send(&mut stream, &Have::Nothing(reason))?;
                continue;
            }
        };
        let segments = run.places(want.partition);
        let sizes = segments.iter().map(|segment| (segment.len, segment.pairs));
        wire::send(&mut stream, &Have::Segments(sizes.collect()))?;
        for segment in segments {
            let (mut at, end) = (segment.offset, segment.offset + segment.len);
            while at < end {
                let chunk = &mut bytes[..(end - at).min(COPY_BYTES as u64) as usize];
                run.read_at(chunk, at)?;
                stream.write_all(chunk)?;
                at += chunk.len() as u64;
            }
        }
    }
    Ok(())
}

/// Opens the requested map output file. No other kind of file is ever served.
fn find(want: &Want, dir: &Path) -> Result<RunFile, String> {
    let job = JobId::parse(&want.job).map_err(|error| error.to_string())?;
    if want.attempt.task.phase != Phase::Map {
        return Err("only outputs of maps are served".to_owned());
    }
    RunFile::open(&folder(dir, &job).join(want.attempt.to_string()))
}

pub(crate) fn folder(dir: &Path, job: &JobId) -> PathBuf {
    dir.join(job.as_str())
}

pub(crate) struct Fetcher<'a> {
    station: &'a Station,
    attempt: AttemptId,
    links: BTreeMap<String, Stream>,
    /// The unlinked temporary file that holds the fetched segments.
    file: Option<Arc<File>>,
    len: u64,
    bytes: Vec<u8>,
}

impl<'a> Fetcher<'a> {
    pub(crate) fn new(station: &'a Station, attempt: AttemptId) -> Self {
        Self {
            station,
            attempt,
            links: BTreeMap::new(),
            file: None,
            len: 0,
            bytes: Vec::new(),
        }
    }

    /// Fetches one map's segments for a partition, and returns their readers.
    ///
    /// # Errors
    /// [`Error::InputLost`] if they cannot be fetched; an error of this attempt if the local disk fails.
    pub(crate) fn fetch(
        &mut self,
        input: &Input,
        partition: u32,
        pulse: &Pulse,
    ) -> Result<Vec<SegmentReader>> {
        let lost = |reason: String, unreachable| Error::InputLost {
            input: input.attempt,
            reason,
            unreachable,
        };
        let gone = |error: io::Error| lost(format!("{}: {error}", input.place), true);
        let file = self.file()?;
        let have = self.ask(input, partition).map_err(gone)?;
        let sizes = match have {
            Have::Segments(sizes) => sizes,
            Have::Nothing(reason) => return Err(lost(reason, false)),
        };
        let link = self.links.get_mut(&input.place);
        let link = link.ok_or_else(|| gone(io::ErrorKind::NotConnected.into()))?;
        self.bytes.resize(COPY_BYTES, 0);
        let mut readers = Vec::new();
        for (len, pairs) in sizes {
            let offset = self.len;
            let mut left = len;
            while left > 0 {
                pulse.advance(1)?;
                let chunk = &mut self.bytes[..left.min(COPY_BYTES as u64) as usize];
                link.read_exact(chunk).map_err(gone)?;
                (&*file)
                    .write_all(chunk)
                    .map_err(Error::io("write what was fetched"))?;
                left -= chunk.len() as u64;
            }
            self.len += len;
            let segment = Segment { offset, len, pairs };
            readers.push(SegmentReader::new(Arc::clone(&file), segment));
        }
        Ok(readers)
    }

    fn ask(&mut self, input: &Input, partition: u32) -> io::Result<Have> {
        let own = self.station.own().ok_or(io::ErrorKind::Unsupported)?;
        if !self.links.contains_key(&input.place) {
            let mut stream = dial(&input.place, TIMEOUT)?;
            stream.socket().set_write_timeout(Some(TIMEOUT))?;
            proof::dial(&own.secret, &mut stream, PURPOSE)?;
            self.links.insert(input.place.clone(), stream);
        }
        let link = self.links.get_mut(&input.place);
        let link = link.ok_or(io::ErrorKind::NotConnected)?;
        let want = Want {
            job: own.job.to_string(),
            attempt: input.attempt,
            partition,
        };
        wire::send(link, &want)?;
        wire::receive(link)?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    fn file(&mut self) -> Result<Arc<File>> {
        if let Some(file) = &self.file {
            return Ok(Arc::clone(file));
        }
        let path = self.station.scratch(self.attempt, "fetched");
        let what = || Error::io(format!("create {}", path.display()));
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(&path)
            .map_err(what())?;
        // Unlink the file now, so that a crash leaves nothing behind. It stays usable while it is open.
        std::fs::remove_file(&path).map_err(what())?;
        let file = Arc::new(file);
        self.file = Some(Arc::clone(&file));
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::TaskId;
    use crate::job::Layout;
    use crate::shuffle::run::RunWriter;
    use crate::worker::station::Own;

    fn map(number: u32) -> AttemptId {
        AttemptId {
            task: TaskId::map(0),
            epoch: 1,
            number,
        }
    }

    fn station(dir: &Path, place: &str, secret: &Secret) -> Station {
        let job = JobId::parse("wc-1").expect("a name");
        let own = Own {
            folder: folder(dir, &job),
            place: place.to_owned(),
            job,
            secret: secret.clone(),
        };
        Station::with(Layout::new(dir), own)
    }

    type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

    /// Fetches a partition. Returns its pairs, or whether the worker was reached.
    fn fetch(
        station: &Station,
        place: &str,
        attempt: AttemptId,
        partition: u32,
    ) -> Result<Pairs, bool> {
        let input = Input {
            attempt,
            place: place.to_owned(),
        };
        let mut fetcher = Fetcher::new(station, map(99));
        let readers = match fetcher.fetch(&input, partition, &Pulse::default()) {
            Ok(readers) => readers,
            Err(Error::InputLost { unreachable, .. }) => return Err(!unreachable),
            Err(other) => panic!("{other}"),
        };
        let mut pairs = Vec::new();
        for mut reader in readers {
            while reader.advance().expect("no damage") {
                pairs.push((reader.key().to_vec(), reader.value().to_vec()));
            }
        }
        Ok(pairs)
    }

    #[test]
    fn a_partition_comes_as_it_was_written_and_what_is_missing_is_told_from_who_is() {
        let scratch = tempfile::tempdir().expect("a directory");
        let dir = scratch.path().to_owned();
        let job = folder(&dir, &JobId::parse("wc-1").expect("a name"));
        std::fs::create_dir_all(&job).expect("a directory");
        let mut run = RunWriter::create(&job.join(map(1).to_string()), 2).expect("a file");
        for (partition, keys) in [(0, 0..3u32), (1, 100..60_000)] {
            for key in keys {
                let key = format!("{key:08}");
                run.pair(key.as_bytes(), b"v").expect("a pair");
            }
            run.end_segment(partition).expect("a segment");
        }
        run.finish().expect("a file");
        let secret = Secret::draw();
        let place = open("127.0.0.1:0", &secret, &dir).expect("a listener");
        let here = station(&dir, "127.0.0.1:1", &secret);
        assert!(here.is_elsewhere(&place) && !here.is_elsewhere("127.0.0.1:1"));
        let pairs = fetch(&here, &place, map(1), 1).expect("pairs");
        assert_eq!(pairs.len(), 59_900);
        assert!(pairs.is_sorted() && pairs[0].0 == b"00000100");
        assert_eq!(fetch(&here, &place, map(1), 7), Ok(Vec::new()));
        assert_eq!(fetch(&here, &place, map(2), 1), Err(true), "no such file");
        let reduce = AttemptId {
            task: TaskId::reduce(0),
            ..map(1)
        };
        assert_eq!(fetch(&here, &place, reduce, 0), Err(true), "not served");
        assert_eq!(fetch(&here, "127.0.0.1:1", map(1), 1), Err(false));
        let other = Secret::draw();
        let stranger = station(&dir, "127.0.0.1:1", &other);
        assert_eq!(fetch(&stranger, &place, map(1), 1), Err(false));
    }
}
