//! The interval log of a run. It has a line for each interval and kind of latency.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use hutong_hlog::log::{LogWriter, WriteError};

use super::{Interval, Kind};

/// The log's file. It is created before the run begins, so that a wrong path is noticed at once.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    file: File,
}

impl LogFile {
    /// Creates the file, or empties an existing one.
    ///
    /// # Errors
    /// The file can't be created.
    pub fn create(path: &Path) -> Result<LogFile, WriteError> {
        let path = path.to_path_buf();
        match File::create(&path) {
            Ok(file) => Ok(LogFile { path, file }),
            Err(source) => Err(WriteError::Create { path, source }),
        }
    }

    /// Writes the header: when the measurement begins, and the command line of the run.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn begin(self, start: SystemTime) -> Result<IntervalLog, WriteError> {
        let mut writer = LogWriter::new(&self.path, self.file, start)?;
        let words: Vec<String> = std::env::args().collect();
        writer.comment(&words.join(" "))?;
        Ok(IntervalLog { writer })
    }
}

/// The interval log of a run.
pub struct IntervalLog {
    writer: LogWriter<File>,
}

impl IntervalLog {
    /// Writes the latencies of an interval. It began `begin` after the start.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn write(
        &mut self,
        begin: Duration,
        length: Duration,
        interval: &Interval,
    ) -> Result<(), WriteError> {
        for kind in Kind::ALL {
            if let Some(histogram) = interval.latency(kind)
                && !histogram.is_empty()
            {
                self.writer.write(Some(kind.tag()), begin, length, histogram)?;
            }
        }
        Ok(())
    }
}
