//! Tests of search through its public interface.

mod answers;
mod commands;
mod cursors;
mod equivalence;
mod filters;
mod hostile;
mod index;
mod lexicon;
mod markup;
mod ranking;
mod support;
mod tombstones;
