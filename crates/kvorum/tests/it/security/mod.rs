//! Passwords, users, secrets, and bytes from strangers.

mod audit;
mod changes;
mod claims;
mod files;
mod links;
mod pages;
mod protection;
mod secrets;
mod slips;
mod strangers;
pub(crate) mod users;
