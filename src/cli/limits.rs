//! The limits of `hutong produce` and `hutong consume`.

use hutong_protocol::limits::RECORD_BATCH_BYTES_MAX;

/// The largest record that `hutong produce` reads. It leaves room for the header of a batch.
pub const CONSOLE_RECORD_BYTES_MAX: usize = RECORD_BATCH_BYTES_MAX - 64;
/// The longest line that `hutong produce --json` reads. A JSON escape takes up to six bytes for one
/// byte of a record.
pub const CONSOLE_JSON_BYTES_MAX: usize = 6 * CONSOLE_RECORD_BYTES_MAX;
/// How many bytes `hutong produce` reads ahead of the records that it is sending.
pub const CONSOLE_QUEUE_BYTES_MAX: usize = 4 << 20;
/// How much `hutong consume` fetches from a broker at a time, unless one batch is larger.
pub const CONSOLE_FETCH_BYTES: i32 = 2 << 20;
/// How many jobs a queue's worker runs at a time (`--jobs`). That many fit into the usual limit of
/// 1,024 open files.
pub const WORKER_JOBS_MAX: u64 = 256;
/// How many failed jobs a worker keeps locked for another try, in addition to those of `--jobs`.
pub const WORKER_WAITING_JOBS_MAX: u64 = 100;
/// How many bytes of a record's key and headers `--post` puts into the headers of an HTTP request.
/// Most servers accept less.
pub const POST_HEADER_BYTES_MAX: usize = 64 << 10;
