//! Real processes, real sockets, a real disk: few and slow. What the simulator cannot see: flags, exit
//! codes, messages, files, signals.
//!
//! The tests run side by side, each with its own ports and directory, so none may rely on a quiet machine.
//! A test that needs another program is `#[ignore]`d, and fails without it: see `docs/start/test.md`.

mod addresses;
mod bandwidth;
mod behind;
mod bench;
mod browser;
mod churn;
mod clients;
mod cluster;
mod crowd;
mod cuts;
mod damage;
mod dashboard;
mod differential;
mod eviction;
mod failovers;
mod faults;
mod full;
mod goodbye;
mod health;
mod import;
mod init;
mod insight;
mod kills;
mod kubernetes;
mod large;
mod links;
mod listening;
mod load;
mod manual;
mod mapreduce;
mod mapreduce_cluster;
mod mapreduce_keys;
mod mapreduce_tables;
mod membership;
mod memory;
mod metrics;
mod moves;
mod nodes;
mod once;
mod one_redis;
mod one_view;
mod oversize;
#[path = "../../../mapreduce/tests/it/packages.rs"]
mod packages;
mod pauses;
mod pipelines;
mod ports;
mod process;
mod programs;
mod protection;
mod ranges;
mod readdress;
mod recovery;
mod refusals;
mod relay;
mod releases;
mod replies;
mod resp;
mod routers;
#[path = "../../../mapreduce/tests/it/s3.rs"]
mod s3;
mod scripting;
mod secrets;
mod sentinel;
mod settings;
mod settings_page;
mod several_addresses;
mod standing;
mod stock;
mod strangers;
mod threads;
mod tls;
mod together;
mod tools;
mod tour;
mod tracking;
mod transactions;
mod upgrade;
mod users;
mod waiting;
mod workers;
mod zones;
