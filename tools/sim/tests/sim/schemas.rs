//! Runs with a schema registry and topics whose records are checked, and the planted bugs of these
//! runs.

use crate::lies::breaks;
use crate::{nodes, transactions, with_moves};
use hutong_sim::lie::Lie;
use hutong_sim::{Options, Report, run};

fn with_schemas(options: Options) -> Options {
    Options { schemas: true, ..options }
}

#[test]
fn appends_race_and_batches_wait_beside_each_kind_of_load() {
    for load in [nodes(1), nodes(3), with_moves(transactions(3))] {
        let mut total = Report::default();
        let has_all = (1..=100).any(|seed| {
            let options = Options { seed, ..with_schemas(load) };
            total.add(&run(&options).unwrap_or_else(|why| panic!("{}", options.failure(&why))));
            total.schemas.overtaken > 0 && total.schemas.undecided > 0
        });
        assert!(has_all, "100 seeds only have {}", total.schemas);
    }
}

#[test]
fn an_append_without_its_condition_is_found() {
    breaks(with_schemas(nodes(1)), Lie::AppendsAnywhere, 1, "was decided for another end");
}

#[test]
fn a_bad_batch_that_passes_is_found() {
    breaks(with_schemas(nodes(1)), Lie::IgnoresVerdict, 1, "has passed no check");
}
