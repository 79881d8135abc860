//! Lua: `scripts` and `functions` have the commands, and `script` runs the code.

pub(crate) mod channels;
pub(crate) mod data;
pub(super) mod functions;
pub(crate) mod script;
pub(super) mod scripts;
pub(crate) mod texts;
