//! Tests of the journal as a whole: appending, writing and recovering. The tests are in `recovery`
//! and `tail`, and `rig` provides their journal and disk.

mod recovery;
pub mod rig;
mod tail;
