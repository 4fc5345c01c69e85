//! The options of `hutong-load sink`.

use clap::Args;

#[derive(Args, Clone, Debug)]
#[command(
    about = "Be a broker that only answers: the ceiling everything is compared with",
    long_about = "Be a broker that only answers: it says that all is well and keeps nothing.\n\n\
                  It runs on the broker's own runtime, so it shows what sockets and frames alone \
                  cost, and whether the generator could keep up with a faster broker."
)]
pub struct SinkArgs {
    /// Where to listen; port 0 lets the system choose
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9092")]
    pub listen: std::net::SocketAddr,

    /// The CPU to run on [default: any]
    #[arg(long, value_name = "CPU")]
    pub cpu: Option<usize>,

    /// Partitions that topics are said to have, unless they are created with others
    #[arg(long, value_name = "N", default_value = "1")]
    pub partitions: u32,

    /// Records that each partition is said to hold: what consumers get is made up, and costs
    /// nothing to find [default: more than anybody reads]
    #[arg(long, value_name = "N", default_value = "1000000000000000")]
    pub records: u64,

    /// Bytes of the value of each of those records
    #[arg(long, value_name = "BYTES", default_value = "1024")]
    pub record_bytes: usize,
}
