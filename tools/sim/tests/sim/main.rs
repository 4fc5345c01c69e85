//! Tests by whole runs of the simulator: `seeds` must pass, and `lies` must be found.

mod lies;
mod schemas;
mod seeds;
mod trash;

use hutong_sim::Options;

/// The ordinary load on so many nodes. The seed is chosen later.
fn nodes(count: usize) -> Options {
    Options::new(0, count)
}

fn transactions(count: usize) -> Options {
    Options { transactions: true, ..nodes(count) }
}

fn queues(count: usize) -> Options {
    Options { queues: true, ..nodes(count) }
}

fn bucket(count: usize) -> Options {
    Options { bucket: true, ..nodes(count) }
}

fn lasting(count: usize, kinds: &str) -> Options {
    Options { lasting: kinds.parse().expect("kinds of faults"), ..nodes(count) }
}

fn with_moves(options: Options) -> Options {
    Options { moves: true, ..options }
}
