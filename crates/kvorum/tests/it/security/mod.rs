//! Passwords, users, secrets, and bytes from strangers.

mod claims;
mod links;
mod protection;
mod secrets;
mod strangers;
pub(crate) mod users;
