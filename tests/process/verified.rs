//! Tests `hutong-load verify` with a real broker. It must report nothing when all is well, and must
//! find what a broker does wrong.

use std::fs;
use std::path::Path;
use std::time::Duration;

use hutong_load::verify::{Anomaly, Running};
use nix::sys::signal::Signal;

use crate::broker::{Broker, wait_until};
use crate::progress::wait_for_records;

/// How many records must be acknowledged and read between two events, so that each event comes
/// under load.
const RECORDS: u64 = 5_000;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Clients send requests again only if a pause is longer than this.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a load on four partitions, which goes on until it is told to stop.
fn start(broker: &Broker, flags: &[&str]) -> Running {
    let address = broker.address();
    let line = [
        "--brokers",
        &address,
        "--partitions",
        "4",
        "--producers",
        "3",
        "--consumers",
        "2",
        "--rate",
        "20000",
        "--duration",
        "1h",
        "--request-timeout",
        "1s",
        // No record may be given up because this machine is slow.
        "--delivery-timeout",
        "10m",
    ];
    Running::start(line.into_iter().chain(flags.iter().copied())).unwrap()
}

#[test]
fn through_three_kills_and_a_pause_each_record_is_there_once_and_in_order() {
    let mut broker = Broker::start(2, &["--segment-bytes", "32MiB"]);
    let running = start(&broker, &["--idempotent"]);
    for _ in 0..3 {
        wait_for_records(&running, RECORDS);
        broker.kill();
        broker.restart();
    }
    wait_for_records(&running, RECORDS);
    // While the broker is paused, clients give up on requests that are already in its sockets. It
    // finds them there when it goes on.
    broker.signal(Signal::SIGSTOP);
    std::thread::sleep(3 * REQUEST_TIMEOUT);
    broker.signal(Signal::SIGCONT);
    wait_for_records(&running, RECORDS);
    running.stop_sending();
    let report = running.finish().unwrap();
    println!("{report}");
    assert!(report.is_clean(), "{report}");
    assert_eq!(report.acknowledged, report.sent, "no record is left without an outcome");
    assert_eq!(report.read, report.sent);
    assert!(report.resent > 0, "what was in flight when it was killed is sent again");
}

#[test]
fn a_broker_that_comes_back_with_an_older_journal_has_lost_what_came_since() {
    let mut broker = Broker::start(2, &["--segment-bytes", "32MiB"]);
    let copy = broker.data_dir().with_extension("older");
    let running = start(&broker, &["--idempotent", "--settle", "3s"]);
    wait_for_records(&running, RECORDS);
    broker.kill();
    copy_all(&broker.data_dir(), &copy);
    broker.restart();
    wait_for_records(&running, RECORDS);
    broker.kill();
    fs::remove_dir_all(broker.data_dir()).unwrap();
    fs::rename(&copy, broker.data_dir()).unwrap();
    broker.restart();
    let acknowledged = running.progress.acknowledged();
    wait_until("records are acknowledged again", PROGRESS_TIMEOUT, || {
        running.progress.acknowledged() >= acknowledged + RECORDS
    });
    running.stop_sending();
    let report = running.finish().unwrap();
    println!("{report}");
    assert!(!report.is_clean());
    let lost = report.records(Anomaly::Lost);
    assert!(lost > 0 && lost < report.acknowledged, "{report}");
    assert_eq!(report.read, report.sent - lost, "all else is there");
    assert!(report.new_epochs > 0, "it has forgotten the producers' last numbers");
    let seen = report.records(Anomaly::Divergent) + report.records(Anomaly::Vanished);
    assert!(seen > 0, "consumers had read what is lost: {report}");
    for anomaly in [Anomaly::Duplicated, Anomaly::Reordered, Anomaly::Corrupt] {
        assert_eq!(report.records(anomaly), 0, "{report}");
    }
}

fn copy_all(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_all(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}
