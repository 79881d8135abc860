//! Real processes, real sockets, a real disk: few and slow. What the simulator cannot see: flags, exit
//! codes, messages, files, signals.
//!
//! The tests take turns: several clusters at once on a small machine would only measure each other.

mod addresses;
mod bandwidth;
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
mod faults;
mod goodbye;
mod import;
mod init;
mod kills;
mod kubernetes;
mod links;
mod listening;
mod load;
mod manual;
mod mapreduce;
mod mapreduce_cluster;
mod mapreduce_keys;
mod membership;
mod memory;
mod metrics;
mod moves;
mod nodes;
mod once;
mod one_redis;
mod oversize;
mod pauses;
mod ports;
mod process;
mod programs;
mod ranges;
mod recovery;
mod refusals;
mod relay;
mod replies;
mod resp;
mod routers;
#[path = "../../../mapreduce/tests/it/s3.rs"]
mod s3;
mod scripting;
mod secrets;
mod settings;
mod settings_page;
mod several_addresses;
mod standing;
mod stock;
mod strangers;
mod tls;
mod together;
mod tools;
mod tour;
mod transactions;
mod upgrade;
mod users;
mod waiting;
