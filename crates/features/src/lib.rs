//! Has no code. Its manifest turns on the features that the whole workspace needs of shared dependencies.
//!
//! Cargo resolves features only for the packages that a command selects. Without this crate,
//! `cargo test -p kvorum-kv` would get fewer features than `cargo test --workspace`, and would build its own
//! copy of every crate above them. `crates/base/tests/tidy.rs` names a feature that the list lacks.
