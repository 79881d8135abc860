//! Tests of search through its public interface.

mod answers;
mod commands;
mod equivalence;
mod hostile;
mod index;
mod ranking;
mod support;
