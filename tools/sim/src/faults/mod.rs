//! The faults of machines and disks. `network` has those between nodes, and `run` kills processes.
//!
//! `machine` slows down a machine, and disturbs its disk and its clock. `rot` damages journals, and
//! `damage` dense files. `losses` takes files of a group away, and `wipe` a whole disk. `strays`
//! disturbs the messages of transactions. `writes` puts old and misplaced bytes into journals.
//! `memory` changes the size of the journal caches.

mod damage;
pub mod losses;
mod machine;
pub mod memory;
mod rot;
mod strays;
mod wipe;
pub mod writes;
