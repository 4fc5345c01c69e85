//! The interval log of HdrHistogram, version 1.3, with histograms in the V2 encoding.
//!
//! It is a text file with one line for each interval. Lines that begin with `#` are comments, but
//! two of them have a meaning:
//!
//! ```text
//! #[Histogram log format version 1.3]
//! #[StartTime: 1441812279.474 (seconds since epoch), Wed Sep 09 08:24:39 PDT 2015]
//! #[BaseTime: 1441812279.474 (seconds since epoch)]
//! "StartTimestamp","Interval_Length","Interval_Max","Interval_Compressed_Histogram"
//! Tag=produce,0.127,1.007,2.769,HISTFAAAAEV42pNpmSzMwCDBwMDAxAABTAgag6oA...
//! ```
//!
//! An interval's start is in seconds. If there is a base time, it counts from that. Otherwise it
//! counts from the start time if it is more than a year before that, and else from the epoch.
//! HdrHistogram's own reader does the same. The largest value is for people, may have any unit, and
//! isn't used. The last column is the histogram in base64.

mod decode;
pub mod read;
pub mod write;

pub use read::{Interval, LogReader, ReadError};
pub use write::{LogWriter, WriteError};

/// The first word of a V2 histogram, uncompressed and compressed, without the bits for the width of
/// the counts.
const V2: u32 = 0x1c84_9303;
const V2_COMPRESSED: u32 = 0x1c84_9304;

/// The lines that a writer puts above the intervals.
const VERSION: &str = "#[Histogram log format version 1.3]";
const LEGEND: &str = "\"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\
                      \"Interval_Compressed_Histogram\"";
