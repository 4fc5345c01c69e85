//! The clients of transactions, `producer`, `reader` and `operator`, with the clusters that they
//! run on (`layouts`) and their `faults`.

mod faults;
mod layouts;
mod operator;
mod producer;
mod reader;

pub use faults::*;
pub use layouts::*;
pub use operator::*;
pub use producer::*;
pub use reader::*;
