//! Writes the audit log as JSON lines, on a thread of its own.
//!
//! A slow or full disk never holds up a shard. Lines are lost then. Their number is told in the
//! node's log, in the metrics, and in the audit log itself once that can be written again.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow};
use serde::Serialize;

use crate::config::security::AuditTarget;
use crate::os::clock::Clock;
use crate::os::logging::WarningLimiter;
use crate::os::retry::Patient;
use hutong_protocol::limits::AUDIT_EVENTS_MAX;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::time::Wallclock;
use hutong_protocol::security::audit::AuditEvent;

/// How long a node that stops waits for its audit log.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The last millisecond of the year 9999, after which RFC 3339 has no dates.
const DATE_MS_MAX: i64 = 253_402_300_799_999;

/// The handle of the thread that writes the audit log.
#[derive(Clone, Debug)]
pub(super) struct AuditLog {
    jobs: flume::Sender<AuditTask>,
    shared: Arc<AuditSignals>,
}

/// The signals that must reach the audit log's thread even while its queue is full.
#[derive(Debug, Default)]
struct AuditSignals {
    lost: AtomicU64,
    must_reopen: AtomicBool,
}

enum AuditTask {
    Write(Box<AuditEvent>),
    Wake,
    Flush(flume::Sender<()>),
}

impl AuditLog {
    pub fn start(target: AuditTarget, node: NodeId) -> Result<AuditLog> {
        let (log, writer) = AuditLog::new(target, node)?;
        let thread = std::thread::Builder::new().name("audit".into());
        thread.spawn(move || writer.run()).context("can't start the thread for the audit log")?;
        Ok(log)
    }

    fn new(target: AuditTarget, node: NodeId) -> Result<(AuditLog, AuditWriter)> {
        let file = open(&target)?;
        let (sender, jobs) = flume::bounded(AUDIT_EVENTS_MAX);
        let shared = Arc::<AuditSignals>::default();
        let clock = Clock::start();
        let log = AuditLog { jobs: sender, shared: shared.clone() };
        Ok((
            log,
            AuditWriter {
                jobs,
                shared,
                target,
                file,
                node,
                clock,
                warnings: WarningLimiter::new(clock),
                told_lost: 0,
                is_torn: false,
            },
        ))
    }

    pub fn write(&self, event: Box<AuditEvent>) {
        if self.jobs.try_send(AuditTask::Write(event)).is_err() {
            self.shared.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub fn reopen(&self) {
        self.shared.must_reopen.store(true, Ordering::SeqCst);
        // With a full queue the thread is awake already.
        let _ = self.jobs.try_send(AuditTask::Wake);
    }

    pub fn flush(&self) {
        let by = Instant::now() + FLUSH_TIMEOUT;
        let (done, wait) = flume::bounded(1);
        if self.jobs.send_deadline(AuditTask::Flush(done), by).is_err()
            || wait.recv_deadline(by).is_err()
        {
            tracing::warn!("the audit log is stuck: its last lines may be lost");
        }
    }

    pub fn lost(&self) -> u64 {
        self.shared.lost.load(Ordering::Relaxed)
    }
}

/// The state of the thread that writes the audit log.
struct AuditWriter {
    jobs: flume::Receiver<AuditTask>,
    shared: Arc<AuditSignals>,
    target: AuditTarget,
    file: File,
    node: NodeId,
    clock: Clock,
    warnings: WarningLimiter,
    /// How many of the lost lines the audit log has told of.
    told_lost: u64,
    /// Whether a failed write may have left half a line.
    is_torn: bool,
}

impl AuditWriter {
    fn run(mut self) {
        while let Ok(job) = self.jobs.recv() {
            if self.shared.must_reopen.swap(false, Ordering::SeqCst) {
                match open(&self.target) {
                    Ok(file) => self.file = file,
                    Err(why) => tracing::warn!("{why}. Lines still go to the old file"),
                }
            }
            self.tell_of_lost();
            match job {
                AuditTask::Write(event) => {
                    if let Err(error) = self.write(&event) {
                        self.shared.lost.fetch_add(1, Ordering::Relaxed);
                        self.warnings.say(|| format!("can't write the audit log: {error}"));
                    }
                }
                AuditTask::Wake => {}
                AuditTask::Flush(done) => {
                    // A pipe or a terminal can't be synced.
                    let _ = self.file.sync_data();
                    let _ = done.send(());
                }
            }
        }
    }

    fn tell_of_lost(&mut self) {
        let count = self.shared.lost.load(Ordering::Relaxed) - self.told_lost;
        if count == 0 {
            return;
        }
        let event = AuditEvent {
            at: self.clock.now().wallclock,
            kind: "lost",
            principal: String::new(),
            host: String::new(),
            listener: String::new(),
            action: String::new(),
            failure: Some("lines couldn't be written".into()),
            count,
        };
        if self.write(&event).is_ok() {
            self.told_lost += count;
            self.warnings.say(|| format!("the audit log has lost {count} lines"));
        }
    }

    fn write(&mut self, event: &AuditEvent) -> io::Result<()> {
        let line = format!("{}{}\n", if self.is_torn { "\n" } else { "" }, json(event, self.node));
        // The lock keeps the lines of the node's log out of this one.
        let _lock = (self.target == AuditTarget::Stderr).then(|| io::stderr().lock());
        let written = Patient(&self.file).write_all(line.as_bytes());
        self.is_torn = written.is_err();
        written
    }
}

fn open(target: &AuditTarget) -> Result<File> {
    let AuditTarget::File(path) = target else {
        let stderr = io::stderr().as_fd().try_clone_to_owned();
        return Ok(stderr.context("can't write the audit log to standard error")?.into());
    };
    File::options().append(true).create(true).mode(0o600).open(path).map_err(|error| {
        anyhow!(
            "can't open the audit log {}: {error}. Its directory must exist, and this user must be \
             allowed to write there",
            path.display()
        )
    })
}

fn json(event: &AuditEvent, node: NodeId) -> String {
    #[derive(Serialize)]
    struct AuditLine<'a> {
        time: String,
        audit: &'a str,
        node: u32,
        principal: &'a str,
        host: &'a str,
        listener: &'a str,
        action: &'a str,
        ok: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<&'a str>,
        count: u64,
    }
    let line = AuditLine {
        time: utc(event.at),
        audit: event.kind,
        node: node.0,
        principal: &event.principal,
        host: &event.host,
        listener: &event.listener,
        action: &event.action,
        ok: event.failure.is_none(),
        reason: event.failure.as_deref(),
        count: event.count,
    };
    let mut text = String::new();
    for c in serde_json::to_string(&line).expect("texts and numbers are JSON").chars() {
        match c {
            // JSON allows some characters that control terminals, end lines, or reverse the
            // direction of text. So they are escaped.
            '\u{7f}'..='\u{9f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                text.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            _ => text.push(c),
        }
    }
    text
}

/// A time as in RFC 3339. It is clamped, since humantime only formats the years 1970 to 9999.
fn utc(at: Wallclock) -> String {
    let since_1970 = Duration::from_millis(at.0.clamp(0, DATE_MS_MAX) as u64);
    humantime::format_rfc3339_millis(UNIX_EPOCH + since_1970).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use hutong_testkit::TempDir;

    fn login(principal: &str) -> Box<AuditEvent> {
        Box::new(AuditEvent {
            at: Wallclock(1_709_168_523_045),
            kind: "login",
            principal: principal.into(),
            host: "127.0.0.1".into(),
            listener: "OUTSIDE".into(),
            action: "PLAIN".into(),
            failure: None,
            count: 1,
        })
    }

    /// The lines of a log whose writer only begins after `fill`.
    fn lines_after(fill: impl FnOnce(&AuditLog, &mut AuditWriter)) -> Vec<Value> {
        let dir = TempDir::default();
        let path = dir.join("file");
        let (log, mut writer) = AuditLog::new(AuditTarget::File(path.clone()), NodeId(1)).unwrap();
        fill(&log, &mut writer);
        drop(log);
        writer.run();
        let text = std::fs::read_to_string(&path).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn the_text_of_a_client_stays_text() {
        let name = "a\"}\n{\u{1b}[2J\u{9b}\u{2028}\u{202e}";
        let line = json(&login(name), NodeId(3));
        assert!(line.chars().all(|letter| letter.is_ascii_graphic()), "{line}");
        assert!(line.starts_with(r#"{"time":"2024-02-29T01:02:03.045Z","audit":"login","node":3"#));
        assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["principal"], name);
    }

    #[test]
    fn any_clock_gives_a_date() {
        assert_eq!(utc(Wallclock(i64::MIN)), "1970-01-01T00:00:00.000Z");
        assert_eq!(utc(Wallclock(i64::MAX)), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn lines_beyond_the_queue_are_counted_and_told() {
        let lines = lines_after(|log, _| {
            (0..AUDIT_EVENTS_MAX + 5).for_each(|_| log.write(login("User:a")));
            assert_eq!(log.lost(), 5);
        });
        let (lost, kept): (Vec<_>, Vec<_>) = lines.iter().partition(|line| line["audit"] == "lost");
        assert_eq!((lost.len(), kept.len()), (1, AUDIT_EVENTS_MAX));
        assert_eq!(lost[0]["count"], 5);
    }

    #[test]
    fn lines_that_the_file_refuses_are_counted() {
        let mut shared = Arc::default();
        let lines = lines_after(|log, writer| {
            let AuditTarget::File(path) = &writer.target else { panic!("it is a file") };
            writer.file = File::open(path).unwrap();
            shared = log.shared.clone();
            (0..3).for_each(|_| log.write(login("User:a")));
        });
        assert_eq!((lines.len(), shared.lost.load(Ordering::Relaxed)), (0, 3));
    }

    #[test]
    fn the_old_file_is_kept_if_no_new_one_can_be_opened() {
        let lines = lines_after(|log, writer| {
            writer.target = AuditTarget::File(std::env::temp_dir());
            log.reopen();
            log.write(login("User:a"));
        });
        assert_eq!(lines.len(), 1);
    }
}
