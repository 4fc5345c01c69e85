//! Tests of the journal as a whole: appending, writing and recovering. `recovery` and `tail` have
//! them, and `rig` their journal and disk.

mod recovery;
pub mod rig;
mod tail;
