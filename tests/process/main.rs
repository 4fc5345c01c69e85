//! Tests the real broker process with real clients. It is started, loaded, killed, crowded, fed
//! garbage and filled up.
//!
//! Each test starts a broker of its own, with free ports on the loopback interface and a directory
//! of its own, and leaves nothing behind. Several run at once, so no test has a bound on wall
//! time. Timeouts only catch a hang. The ignored tests named `measure_*` print times.

mod blocked_log;
mod broker;
mod bystander;
mod cgroup;
mod disk;
mod group_members;
mod mirror;
mod moves;
mod network;
mod nodes;
mod program;
mod progress;
mod raw;
mod records;
mod scrape;
mod waiting;
mod web_server;

mod amplifiers;
mod apply;
mod backup;
mod bad_batches;
mod bad_bytes;
mod beside_a_hog;
mod bucket;
mod cli;
mod cluster;
mod cluster_backup;
mod cluster_status;
mod codecs_and_levels;
mod console;
mod consumer_groups;
mod crowds;
mod cut_off;
mod damage;
mod defaults;
mod epoll;
mod file_systems;
mod footprint;
mod founding;
mod full_disk;
#[cfg(feature = "glommio")]
mod glommio;
mod growth;
mod journal;
mod journal_cache;
mod kills;
mod logins;
mod lost_files;
mod membership;
mod memory_limit;
mod metrics;
mod page;
mod peer_tls;
mod reached;
mod released;
mod reminders;
mod repair;
mod replicas;
mod rest;
mod restart_time;
mod retention;
mod schemas;
mod security_commands;
mod settled;
mod shared_disk;
mod snapshots;
mod stops_and_refusals;
mod tls;
mod transactions;
mod undo;
mod upgrade;
mod verified;
mod zones;
