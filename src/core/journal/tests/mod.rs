//! Tests of the journal as a whole: appending, writing and recovering.

mod recovery;
