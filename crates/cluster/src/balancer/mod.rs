//! The balancer.

mod verdict;

pub use verdict::Verdict;
