//! Copies topics from any Kafka cluster to Hutong, with their offsets.
//!
//! A mirror reads committed records from the *source* cluster like a consumer, and writes them to
//! topics of the same names in the *target* cluster, the *copies*. It stores no state of its own:
//! the end offsets of the copies say where to go on. A *promotion* ends the mirroring of a topic,
//! and opens its copy to producers.
//!
//! - `survey`: the topics of both clusters, and the ends of their partitions
//! - `settings`: creates the copies, and keeps their settings like the source's
//! - `inherited`: gives a copy the retention that its source inherits
//! - `fetch`: the Fetch requests
//! - `cursor`: turns the source's batches into those of the copy
//! - `prefix_check`: finds out whether the copy of a partition may go on
//! - `stream`, `reader`, `writer`: the threads that carry the records
//! - `partitions`: gives each partition a stream, and a new one after a failure
//! - `groups`, `queues`: read the positions of consumer groups and share groups, and copy them
//! - `relation`: decides whether the source's or the target's position of a group wins
//! - `guard`: keeps closed topics out of a target whose ACLs are off
//! - `access`, `grants`: copy and remove ACLs, and limit them to the mirror's topics
//! - `quotas`: copies quotas
//! - `fingerprints`: the target's memory of the ACLs and quotas that were copied
//! - `expiry`: finds the records that retention will delete after a promotion
//! - `notes`: prints each warning only once
//! - `run`: the main loop of a running mirror

pub mod access;
mod cursor;
pub mod expiry;
mod fetch;
mod fingerprints;
pub mod grants;
pub mod groups;
pub mod guard;
mod inherited;
mod notes;
mod partitions;
pub mod prefix_check;
mod queues;
pub mod quotas;
mod reader;
pub mod relation;
pub mod run;
pub mod settings;
mod stream;
pub mod survey;
pub mod writer;
