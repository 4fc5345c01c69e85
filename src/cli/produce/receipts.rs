//! Names records by their place in the input, and prints their offsets if the user wants them.

use super::ProduceArgs;
use super::input::InputPlace;
use crate::complain;
use crate::output::{StdoutClosed, print};
use hutong_client::produce::Receipts;

/// Receives the producer's acknowledgements, and prints the records' offsets for `--print-offsets`.
pub struct ReceiptPrinter<'a> {
    pub args: &'a ProduceArgs,
    pub print_offsets: bool,
}

impl Receipts for ReceiptPrinter<'_> {
    type Origin = InputPlace;

    fn describe(&self, origin: &InputPlace) -> String {
        origin.describe(self.args)
    }

    fn acknowledged(&mut self, origins: &[InputPlace], partition: i32, base_offset: i64) {
        if !self.print_offsets {
            return;
        }
        let line = |(origin, delta): (&InputPlace, i64)| {
            let offset = if base_offset < 0 { -1 } else { base_offset.saturating_add(delta) };
            format!("{} {partition} {offset}\n", origin.line)
        };
        // If the offsets can't be printed, the records are still sent.
        if let Err(error) = print(&origins.iter().zip(0..).map(line).collect::<String>()) {
            self.print_offsets = false;
            if !error.is::<StdoutClosed>() {
                complain(&format!("{error:#}"));
            }
        }
    }
}
