//! Object stores, for MapReduce and for backups.
//!
//! A [`Bucket`] is one store, and an [`Object`] is read like a file. Accounts come from the environment, or
//! from the profile that a URL names. Every call waits on the calling thread, or returns a pending result, a
//! [`Coming`].

mod aws;
mod bucket;
mod connect;
mod object;
mod url;

pub use bucket::{Bucket, Coming, Listing, Version};
pub use object::Object;
pub use url::{check_folder, split_options};

/// The error of a request to an object store. The text names the URL.
#[derive(Debug)]
pub struct Error(String);

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.0
    }
}

/// Opens the bucket of a URL, and returns it with the URL's key.
///
/// # Errors
/// If the URL or its account is wrong.
pub fn open(url: &str) -> Result<(Bucket, String)> {
    let parts = url::Parts::of(url)?;
    Ok((Bucket::open(&parts)?, parts.key.to_owned()))
}

/// Joins a folder and a name to a key. The root folder is the empty string.
#[must_use]
pub fn below(folder: &str, name: &str) -> String {
    if folder.is_empty() {
        return name.to_owned();
    }
    format!("{folder}/{name}")
}
