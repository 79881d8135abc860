//! What the crate promises, from outside.

mod balance;
mod convergence;
mod formats;
mod lab_4a;
mod moving;
mod ordering;
mod placing;
mod rebalancing;
mod room;
mod support;
mod together;
mod walk;
mod zones;
