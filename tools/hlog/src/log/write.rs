//! Writes an interval log, one line at a time.
//!
//! Each line goes to the file in one write, and nothing is held back. So a program that is killed
//! leaves all the intervals that it had finished. At worst the last line is incomplete, and readers
//! can tell that from an error.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Serializer, V2DeflateSerializer};

use crate::log::read::Interval;
use crate::log::{LEGEND, VERSION};

/// The column with the largest value is in milliseconds if values are nanoseconds, as in the logs
/// of HdrHistogram's own writer.
const MAX_COLUMN_DIVISOR: f64 = 1e6;

/// Why a log can't be written. Each message is a whole sentence.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("can't create {path}: {}", reason(.source))]
    Create { path: PathBuf, source: io::Error },
    #[error("can't write to {path}: {}; what came before is kept", reason(.source))]
    Write { path: PathBuf, source: io::Error },
    #[error("the tag {tag:?} can't be written to {path}: a tag has no comma and no white space")]
    Tag { path: PathBuf, tag: String },
    #[error("a histogram can't be written to {path}: {why}")]
    Encode { path: PathBuf, why: String },
}

/// The system's error, in words that say what to do where that is known.
pub fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "there is no such folder".to_string(),
        io::ErrorKind::StorageFull => "the disk is full".to_string(),
        io::ErrorKind::QuotaExceeded => "the quota of this user is used up".to_string(),
        io::ErrorKind::IsADirectory => "it is a folder".to_string(),
        io::ErrorKind::PermissionDenied => "permission denied".to_string(),
        _ => error.to_string(),
    }
}

/// The time in seconds since the epoch.
fn seconds(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// Writes an interval log. Histograms must hold nanoseconds if other tools are to understand them.
pub struct LogWriter<W: Write = File> {
    path: PathBuf,
    out: W,
    serializer: V2DeflateSerializer,
}

impl LogWriter<File> {
    /// Creates the file, or empties an existing one, and writes the header. `start` is when the run
    /// began. The intervals' times count from it.
    ///
    /// # Errors
    /// The file can't be created or written.
    pub fn create(path: &Path, start: SystemTime) -> Result<LogWriter<File>, WriteError> {
        LogWriter::create_at(path, seconds(start))
    }

    /// Like [`LogWriter::create`], with the start in seconds since the epoch.
    pub fn create_at(path: &Path, start: f64) -> Result<LogWriter<File>, WriteError> {
        let out = File::create(path)
            .map_err(|source| WriteError::Create { path: path.to_path_buf(), source })?;
        LogWriter::with_start(path, out, start)
    }
}

impl<W: Write> LogWriter<W> {
    /// Writes the header to `out`. Errors call it `path`.
    ///
    /// # Errors
    /// `out` can't be written.
    pub fn new(path: &Path, out: W, start: SystemTime) -> Result<LogWriter<W>, WriteError> {
        LogWriter::with_start(path, out, seconds(start))
    }

    fn with_start(path: &Path, out: W, start: f64) -> Result<LogWriter<W>, WriteError> {
        let mut writer =
            LogWriter { path: path.to_path_buf(), out, serializer: V2DeflateSerializer::new() };
        let header = format!(
            "{VERSION}\n#[StartTime: {start:.3} (seconds since epoch)]\n\
             #[BaseTime: {start:.3} (seconds since epoch)]\n{LEGEND}\n"
        );
        writer.put(header.as_bytes())?;
        Ok(writer)
    }

    /// Writes a comment for people, for example how the run was made. Each line becomes a comment
    /// of its own.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn comment(&mut self, text: &str) -> Result<(), WriteError> {
        // The space keeps a comment from being read as a start time.
        self.put(text.lines().map(|line| format!("# {line}\n")).collect::<String>().as_bytes())
    }

    /// Writes one interval. `tag` names what was measured, `since_start` says how long after the
    /// run's start the interval began, and `length` how long it was.
    ///
    /// # Errors
    /// The file can't be written, or the tag has a comma or white space.
    pub fn write(
        &mut self,
        tag: Option<&str>,
        since_start: Duration,
        length: Duration,
        histogram: &Histogram<u64>,
    ) -> Result<(), WriteError> {
        self.write_at(tag, since_start.as_secs_f64(), length.as_secs_f64(), histogram)
    }

    /// Like [`LogWriter::write`], with the start and the length in seconds.
    pub fn write_at(
        &mut self,
        tag: Option<&str>,
        offset: f64,
        length: f64,
        histogram: &Histogram<u64>,
    ) -> Result<(), WriteError> {
        let mut bytes = Vec::new();
        self.serializer
            .serialize(histogram, &mut bytes)
            .map_err(|why| WriteError::Encode { path: self.path.clone(), why: why.to_string() })?;
        let max_column = histogram.max() as f64 / MAX_COLUMN_DIVISOR;
        let tag = tag.map(str::to_string);
        let encoded = STANDARD.encode(bytes);
        // `line` and `start` are not written.
        self.copy(&Interval { line: 0, tag, start: 0.0, offset, length, max_column, encoded })
    }

    /// Writes an interval as it is. Its offset counts from the start of this log.
    pub fn copy(&mut self, interval: &Interval) -> Result<(), WriteError> {
        let Interval { tag, offset, length, max_column, encoded, .. } = interval;
        let tag = match tag {
            Some(tag)
                if tag.is_empty() || tag.contains(|c: char| c == ',' || c.is_whitespace()) =>
            {
                return Err(WriteError::Tag { path: self.path.clone(), tag: tag.clone() });
            }
            Some(tag) => format!("Tag={tag},"),
            None => String::new(),
        };
        self.put(format!("{tag}{offset:.3},{length:.3},{max_column:.3},{encoded}\n").as_bytes())
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), WriteError> {
        self.out
            .write_all(bytes)
            .and_then(|()| self.out.flush())
            .map_err(|source| WriteError::Write { path: self.path.clone(), source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writer(out: &mut Vec<u8>) -> LogWriter<&mut Vec<u8>> {
        let start = UNIX_EPOCH + Duration::from_millis(1_700_000_000_250);
        LogWriter::new(Path::new("test.hlog"), out, start).unwrap()
    }

    #[test]
    fn lines_have_the_shape_that_others_read() {
        let mut out = Vec::new();
        let mut log = writer(&mut out);
        log.comment("hutong-load produce\n[StartTime: not one").unwrap();
        let mut histogram = Histogram::new(3).unwrap();
        histogram.record(1_500_000).unwrap();
        let since = Duration::from_millis(1_500);
        let length = Duration::from_secs(1);
        log.write(Some("produce"), since, length, &histogram).unwrap();
        log.write(None, since, length, &histogram).unwrap();
        let text = String::from_utf8(out).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[..6],
            [
                "#[Histogram log format version 1.3]",
                "#[StartTime: 1700000000.250 (seconds since epoch)]",
                "#[BaseTime: 1700000000.250 (seconds since epoch)]",
                "\"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\
                 \"Interval_Compressed_Histogram\"",
                "# hutong-load produce",
                "# [StartTime: not one",
            ]
        );
        assert!(lines[6].starts_with("Tag=produce,1.500,1.000,1.500,HISTF"), "{}", lines[6]);
        assert!(lines[7].starts_with("1.500,1.000,1.500,HISTF"), "{}", lines[7]);
        assert!(text.ends_with('\n'));
    }

    #[test]
    fn tags_that_would_break_the_line_are_refused() {
        let mut out = Vec::new();
        let mut log = writer(&mut out);
        let histogram = Histogram::new(3).unwrap();
        for tag in ["", "a,b", "a b", "a\n"] {
            let error = log.write(Some(tag), Duration::ZERO, Duration::ZERO, &histogram);
            assert!(matches!(error, Err(WriteError::Tag { .. })), "{tag:?}");
        }
    }

    #[test]
    fn a_full_disk_and_a_missing_folder_are_told() {
        let error = LogWriter::create(Path::new("/dev/full"), SystemTime::now()).err().unwrap();
        assert_eq!(
            error.to_string(),
            "can't write to /dev/full: the disk is full; what came before is kept"
        );
        let missing = Path::new("/no/such/folder/a.hlog");
        let error = LogWriter::create(missing, SystemTime::now()).err().unwrap();
        assert_eq!(
            error.to_string(),
            "can't create /no/such/folder/a.hlog: there is no such folder"
        );
    }
}
