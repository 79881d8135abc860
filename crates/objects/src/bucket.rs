//! A blocking wrapper around one store of the async crate `object_store`. Its requests run on a thread of
//! their own, and a caller that needs a result waits for it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::future::Future;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use object_store::path::Path;
use object_store::{
    GetOptions, GetRange, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, WriteMultipart,
};
use tokio::runtime::{Builder, Handle};

use crate::connect::connect;
use crate::url::{NO_OPTIONS, Options, Parts, split_options};
use crate::{Error, Result};

/// Objects are written in parts of this size, or larger ones if there would be too many.
const PART_BYTES: u64 = 8 << 20;
/// The most parts of one upload. It stays below 10,000, the most that object stores accept.
const PARTS_MAX: u64 = 9_000;
/// The most parts of an upload that are in flight concurrently.
const PARTS_AT_ONCE: usize = 3;
/// The timeout of a request, not counting the time to upload its bytes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The lowest upload rate in bytes per second that the timeouts allow for.
const BYTES_PER_SECOND_MIN: u64 = 16 << 10;
/// The interval at which an upload polls its caller for cancellation.
const UPLOAD_POLL: Duration = Duration::from_millis(50);

/// The pending result of a request that is in flight.
pub struct Coming<T>(Receiver<Result<T>>);

impl<T> Coming<T> {
    pub fn wait(self) -> Result<T> {
        let ended = |_| {
            Err(Error::new(
                "a request to an object store ended without an answer",
            ))
        };
        self.0.recv().unwrap_or_else(ended)
    }
}

/// The contents of a folder. The names are relative to it.
pub struct Listing {
    pub objects: Vec<String>,
    pub folders: Vec<String>,
}

/// The metadata that distinguishes one version of an object from another.
pub struct Version {
    pub size: u64,
    /// The time of the last write, in nanoseconds since 1970; 0 if the object has an ETag.
    pub modified_ns: i64,
    /// The ETag; empty for none.
    pub tag: String,
}

/// A store with its root, such as `s3://bucket`.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    root: String,
    /// The options of the bucket's URL as text. `options` has them parsed.
    query: String,
    options: Options,
}

impl Bucket {
    /// Opens a bucket. Its client is cached, and reused for the same root and options.
    pub(crate) fn open(url: &Parts<'_>) -> Result<Self> {
        type Stores = BTreeMap<(String, Options), Arc<dyn ObjectStore>>;
        static OPEN: Mutex<Stores> = Mutex::new(BTreeMap::new());
        let mut open = OPEN.lock().unwrap_or_else(PoisonError::into_inner);
        let store = match open.entry((url.root.clone(), url.options.clone())) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(connect(&url.root, &url.options, REQUEST_TIMEOUT)?),
        };
        Ok(Self {
            store: Arc::clone(store),
            root: url.root.clone(),
            query: url.query.to_owned(),
            options: url.options.clone(),
        })
    }

    /// Returns the URL without a key and without options, for messages.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Returns the URL by which another process opens `key` with the same options.
    #[must_use]
    pub fn url_of(&self, key: &str) -> String {
        let url = format!("{}/{key}", self.root);
        match (self.query.as_str(), split_options(&url).1) {
            ("", "") => url,
            ("", _) => format!("{url}?{NO_OPTIONS}"),
            (query, _) => format!("{url}?{query}"),
        }
    }

    /// Starts a request about `key` immediately, and returns its pending result.
    fn start_request<T, F>(
        &self,
        key: &str,
        question: impl FnOnce(Arc<dyn ObjectStore>, Path) -> F,
    ) -> Coming<T>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let (answer, coming) = channel();
        let url = format!("{}/{key}", self.root);
        let path = match Path::parse(key) {
            Ok(path) => path,
            Err(error) => {
                let _ = answer.send(Err(Error::new(format!("{url}: {error}"))));
                return Coming(coming);
            }
        };
        let question = question(Arc::clone(&self.store), path);
        match runtime() {
            Ok(runtime) => drop(runtime.spawn(async move {
                let done = question.await;
                let _ = answer.send(done.map_err(|error| failure(&url, &error)));
            })),
            Err(reason) => drop(answer.send(Err(Error::new(reason)))),
        }
        Coming(coming)
    }

    /// Returns the size of an object; `None` if it does not exist.
    pub fn size(&self, key: &str) -> Result<Option<u64>> {
        if key.is_empty() {
            return Ok(None);
        }
        let size = self.start_request(key, async |store, path| match store.head(&path).await {
            Ok(meta) => Ok(Some(meta.size)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        });
        size.wait()
    }

    /// Fetches the first `len` bytes of an object, and its version.
    pub fn head(&self, key: &str, len: u64) -> Coming<(Vec<u8>, Version)> {
        self.start_request(key, async move |store, path| {
            let error = match bytes_of(&store, &path, 0, len).await {
                Ok(found) => return Ok(found),
                Err(error) => error,
            };
            // A range request fails for an empty object. Test for that by GET: HEAD may misreport size 0.
            let found = store.get(&path).await?;
            let version = version_of(&found.meta);
            if version.size > 0 || !found.bytes().await?.is_empty() {
                return Err(error);
            }
            Ok((Vec::new(), version))
        })
    }

    /// Fetches up to `len` bytes of an object from offset `from`, together with the object's version.
    pub fn bytes(&self, key: &str, from: u64, len: u64) -> Coming<(Vec<u8>, Version)> {
        self.start_request(key, async move |store, path| {
            bytes_of(&store, &path, from, len).await
        })
    }

    /// Fetches a whole small object; `None` if it does not exist.
    pub fn content(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let content = self.start_request(key, async |store, path| match store.get(&path).await {
            Ok(found) => Ok(Some(found.bytes().await?.into())),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        });
        content.wait()
    }

    /// Writes an object only if it does not exist yet. Returns false if it does.
    pub fn put_new(&self, key: &str, content: Vec<u8>) -> Result<bool> {
        let put = self.start_request(key, async |store, path| {
            let put = store.put_opts(&path, content.into(), PutMode::Create.into());
            match put.await {
                Ok(_) => Ok(true),
                Err(
                    object_store::Error::AlreadyExists { .. }
                    | object_store::Error::Precondition { .. },
                ) => Ok(false),
                Err(error) => Err(error),
            }
        });
        put.wait()
    }

    /// Uploads a file as an object, which appears only once it is complete. Each request's timeout depends on
    /// its size. `go_on` is polled meanwhile, and its error cancels the upload.
    pub fn put_file<E: From<Error>>(
        &self,
        key: &str,
        content: File,
        mut go_on: impl FnMut() -> Result<(), E>,
    ) -> Result<(), E> {
        let unread = |error| Error::new(format!("cannot read the file for {key}: {error}"));
        let size = content.metadata().map_err(unread)?.len();
        let part_bytes = PART_BYTES.max(size.div_ceil(PARTS_MAX));
        let seconds = size.min(part_bytes * PARTS_AT_ONCE as u64) / BYTES_PER_SECOND_MIN;
        let mut patient = self.clone();
        if seconds > 0 {
            let timeout = REQUEST_TIMEOUT + Duration::from_secs(seconds);
            patient.store = connect(&self.root, &self.options, timeout)?;
        }
        let is_ended = Arc::new(AtomicBool::new(false));
        let sees_end = Arc::clone(&is_ended);
        let put = patient.start_request(key, async move |store, path| {
            if size <= part_bytes {
                let bytes = part(&content, 0, size)?;
                return store.put(&path, bytes.into()).await.map(drop);
            }
            let upload = store.put_multipart(&path).await?;
            let mut upload = WriteMultipart::new_with_chunk_size(upload, part_bytes as usize);
            for from in (0..size).step_by(part_bytes as usize) {
                let room = upload.wait_for_capacity(PARTS_AT_ONCE).await;
                match room.and_then(|()| part(&content, from, part_bytes.min(size - from))) {
                    Ok(_) if sees_end.load(Ordering::Relaxed) => return upload.abort().await,
                    Ok(bytes) => upload.put(bytes.into()),
                    Err(error) => {
                        // Abort the upload, since its stored parts cost money. An error of the abort is
                        // ignored.
                        drop(upload.abort().await);
                        return Err(error);
                    }
                }
            }
            // `finish` aborts the upload itself if it fails.
            upload.finish().await.map(drop)
        });
        loop {
            match put.0.recv_timeout(UPLOAD_POLL) {
                Ok(result) => return Ok(result?),
                Err(RecvTimeoutError::Timeout) => {
                    go_on().inspect_err(|_| is_ended.store(true, Ordering::Relaxed))?;
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(put.wait()?),
            }
        }
    }

    pub fn remove(&self, key: &str) -> Coming<()> {
        self.start_request(key, async |store, path| store.delete(&path).await)
    }

    pub fn list(&self, folder: &str) -> Result<Listing> {
        let listed = self.start_request(folder, async |store, path| {
            store.list_with_delimiter(Some(&path)).await
        });
        let listed = listed.wait()?;
        let name = |path: &Path| path.filename().map(str::to_owned);
        Ok(Listing {
            objects: listed
                .objects
                .iter()
                // Skip the folder itself, which web consoles create as an empty object named `NAME/`.
                .filter(|one| one.location.as_ref() != folder)
                .filter_map(|one| name(&one.location))
                .collect(),
            folders: listed.common_prefixes.iter().filter_map(name).collect(),
        })
    }
}

/// Describes a failed request. Of the server's XML only the code and the message stay: the rest may repeat
/// the request with its session token.
fn failure(url: &str, error: &dyn std::fmt::Display) -> Error {
    let text = error.to_string();
    let Some(start) = text.find("<?xml").or_else(|| text.find("<Error>")) else {
        return Error::new(format!("{url}: {text}"));
    };
    let (head, body) = text.split_at(start);
    let element = |name: &str| {
        let (_, rest) = body.split_once(&format!("<{name}>"))?;
        rest.split('<').next()
    };
    let told = Vec::from_iter(["Code", "Message"].into_iter().filter_map(element));
    Error::new(format!("{url}: {head}{}", told.join(": ")))
}

async fn bytes_of(
    store: &Arc<dyn ObjectStore>,
    path: &Path,
    from: u64,
    len: u64,
) -> object_store::Result<(Vec<u8>, Version)> {
    let range = Some(GetRange::Bounded(from..from + len));
    let options = GetOptions {
        range,
        ..GetOptions::default()
    };
    let no_ranges = || object_store::Error::NotSupported {
        source: "the server ignores Range: download the file first".into(),
    };
    let found = store
        .get_opts(path, options)
        .await
        .map_err(|error| match error {
            object_store::Error::NotSupported { .. } => no_ranges(),
            other => other,
        })?;
    let version = version_of(&found.meta);
    let bytes = found.bytes().await?;
    if bytes.len() as u64 != len.min(version.size.saturating_sub(from)) {
        return Err(no_ranges());
    }
    Ok((bytes.into(), version))
}

/// Returns an object's version. An ETag is preferred: the time may differ between servers behind one name.
fn version_of(meta: &ObjectMeta) -> Version {
    let time = meta
        .last_modified
        .timestamp_nanos_opt()
        .filter(|_| meta.e_tag.is_none());
    Version {
        size: meta.size,
        modified_ns: time.unwrap_or(0),
        tag: meta.e_tag.clone().unwrap_or_default(),
    }
}

/// Reads one part of a file to upload. This blocks the client's only thread, but uploads run one at a time.
fn part(file: &File, from: u64, len: u64) -> object_store::Result<Vec<u8>> {
    let mut bytes = vec![0; len as usize];
    let read = file.read_exact_at(&mut bytes, from);
    read.map_err(|source| object_store::Error::Generic {
        store: "file",
        source: Box::new(source),
    })?;
    Ok(bytes)
}

/// Returns the runtime on whose thread all requests of this process run, and starts it on first use.
fn runtime() -> Result<&'static Handle, String> {
    static RUNTIME: OnceLock<Result<Handle, String>> = OnceLock::new();
    let start = || {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name("kvorum-objects".to_owned())
            .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        Ok(handle)
    };
    let started = RUNTIME.get_or_init(|| {
        start().map_err(|error: std::io::Error| format!("cannot start a thread: {error}"))
    });
    started.as_ref().map_err(Clone::clone)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_does_not_repeat_the_session_token() {
        let answer = "400: <?xml version=\"1.0\"?>\n<Error><Code>ExpiredToken</Code>\
            <Message>Too old.</Message><Token-0>hush</Token-0></Error>";
        assert_eq!(
            failure("s3://b/k", &answer).0,
            "s3://b/k: 400: ExpiredToken: Too old."
        );
    }
}
