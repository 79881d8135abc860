//! What operators type and see: tools, settings, status and the manual's examples.

mod bench;
pub(crate) mod dashboard;
mod dashboard_first_visit;
mod dashboard_outages;
mod examples;
pub(crate) mod health;
mod insight;
mod manual;
pub(crate) mod metrics;
pub(crate) mod node_states;
mod ports;
mod refusals;
mod settings;
mod settings_page;
mod tour;
