//! What stands for object stores in a build without them: it says so.

use std::path::Path;
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::input::source::Head;
use crate::input::stamp::Stamp;
use crate::worker::pulse::Pulse;

pub(crate) struct Coming<T>(T);

impl<T> Coming<T> {
    pub(crate) fn wait(self) -> Result<T> {
        Ok(self.0)
    }
}

pub(crate) struct Listing {
    pub(crate) objects: Vec<String>,
    pub(crate) folders: Vec<String>,
}

/// Never made.
#[derive(Clone)]
pub(crate) enum Bucket {}

impl Bucket {
    pub(crate) fn open(root: &str) -> Result<Self> {
        Err(Error::new(format!(
            "{root}: this program was built without object stores (--features object-stores)"
        )))
    }

    pub(crate) fn root(&self) -> &str {
        match *self {}
    }

    pub(crate) fn size(&self, _: &str) -> Result<Option<u64>> {
        match *self {}
    }

    pub(crate) fn head(&self, _: &str) -> Coming<Head> {
        match *self {}
    }

    pub(crate) fn bytes(&self, _: &str, _: u64, _: u64) -> Coming<(Vec<u8>, Stamp)> {
        match *self {}
    }

    pub(crate) fn content(&self, _: &str) -> Result<Option<Vec<u8>>> {
        match *self {}
    }

    pub(crate) fn put_new(&self, _: &str, _: Vec<u8>) -> Result<bool> {
        match *self {}
    }

    pub(crate) fn put_file(&self, _: &str, _: &Path, _: &Arc<Pulse>) -> Result<()> {
        match *self {}
    }

    pub(crate) fn remove(&self, _: &str) -> Coming<()> {
        match *self {}
    }

    pub(crate) fn list(&self, _: &str) -> Result<Listing> {
        match *self {}
    }
}
