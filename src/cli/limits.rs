//! The limits of `hutong produce` and `hutong consume`.

use hutong_protocol::limits::RECORD_BATCH_BYTES_MAX;

/// The largest record that `hutong produce` reads. It leaves room for the header of a batch.
pub const CONSOLE_RECORD_BYTES_MAX: usize = RECORD_BATCH_BYTES_MAX - 64;
/// The longest line of JSON that it reads. An escape takes six bytes for one.
pub const CONSOLE_JSON_BYTES_MAX: usize = 6 * CONSOLE_RECORD_BYTES_MAX;
/// How far it reads ahead of the records that it is sending.
pub const CONSOLE_QUEUE_BYTES_MAX: usize = 4 << 20;
/// How much `hutong consume` fetches from a broker at a time, unless one batch is larger.
pub const CONSOLE_FETCH_BYTES: i32 = 2 << 20;
/// How much it decompresses at a time. It can't read a batch that holds more.
pub const CONSOLE_DECOMPRESSED_BYTES_MAX: u64 = 256 << 20;
/// How many jobs a worker runs at a time. They fit into the usual limit of 1,024 open files.
pub const WORKER_JOBS_MAX: u64 = 256;
/// How many more jobs it keeps locked, which have failed and wait for another try.
pub const WORKER_WAITING_JOBS_MAX: u64 = 100;
/// How much `--post` puts into the headers of a request. Most servers take less.
pub const POST_HEADER_BYTES_MAX: usize = 64 << 10;
