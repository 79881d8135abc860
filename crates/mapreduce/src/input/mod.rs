//! The input of a job: its files ([`list`], [`name`]), their splits ([`split`], [`archive`]), their bytes
//! ([`source`], [`stamp`]), the text in those ([`kind`], [`decode`]), and its records ([`read`], [`format`],
//! [`window`], [`table`], [`documents`], [`json`]) or rows ([`rows`], [`csv`], [`cells`]).

pub(crate) mod archive;
pub(crate) mod cells;
pub(crate) mod csv;
pub(crate) mod decode;
pub(crate) mod documents;
pub(crate) mod format;
pub(crate) mod json;
pub(crate) mod kind;
pub(crate) mod list;
pub(crate) mod name;
pub(crate) mod read;
pub(crate) mod rows;
pub(crate) mod source;
pub(crate) mod split;
pub(crate) mod stamp;
pub(crate) mod table;
mod window;
