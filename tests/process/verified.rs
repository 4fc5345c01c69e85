//! Tests `hutong-load verify` with a real broker. It must report nothing when all is well, and must
//! find what a broker does wrong.

use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::broker::Broker;
use crate::console::run;
use crate::disk::copy;
use crate::progress::{PERSISTENT, finish, finish_whole, start_load, wait_for_records};
use crate::scrape::Scrape;
use crate::waiting::{PATIENCE, wait_until};
use hutong_load::verify::{Anomaly, Running};

/// How many records must be acknowledged and read between two events, so that each event comes
/// under load.
const RECORDS: u64 = 5_000;
/// Clients send requests again only if a pause is longer than this.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a load on four partitions, which goes on until it is told to stop.
fn start(broker: &Broker, more: &str) -> Running {
    let flags = "--partitions 4 --producers 3 --consumers 2 --rate 20000";
    start_load(&broker.address(), &format!("{flags} {PERSISTENT} {more}"))
}

#[test]
fn through_three_kills_and_a_pause_each_record_is_there_once_and_in_order() {
    let mut broker = Broker::small(2, &[]);
    let running = start(&broker, "");
    for _ in 0..3 {
        wait_for_records(&running, RECORDS);
        broker.kill_and_restart();
    }
    wait_for_records(&running, RECORDS);
    // While the broker is paused, clients give up on requests that are already in its sockets. It
    // finds them there when it goes on.
    broker.signal(Signal::SIGSTOP);
    std::thread::sleep(3 * REQUEST_TIMEOUT);
    broker.signal(Signal::SIGCONT);
    wait_for_records(&running, RECORDS);
    let report = finish_whole(running);
    assert!(report.resent > 0, "what was in flight when it was killed is sent again");
}

#[test]
fn a_broker_that_comes_back_with_an_older_journal_has_lost_what_came_since() {
    let mut broker = Broker::small(2, &[]);
    let older = broker.data_dir().with_extension("older");
    let running = start(&broker, "--settle 3s");
    wait_for_records(&running, RECORDS);
    broker.kill();
    copy(&broker.data_dir(), &older);
    broker.restart();
    wait_for_records(&running, RECORDS);
    broker.kill();
    fs::remove_dir_all(broker.data_dir()).unwrap();
    fs::rename(&older, broker.data_dir()).unwrap();
    broker.restart();
    let acknowledged = running.progress.acknowledged();
    wait_until("records are acknowledged again", PATIENCE, || {
        running.progress.acknowledged() >= acknowledged + RECORDS
    });
    let report = finish(running);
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

#[test]
fn a_queue_goes_through_kills_and_one_that_forgets_acknowledgements_is_found_out() {
    for forgets in [false, true] {
        let mut broker = Broker::small(2, &["--metrics", "127.0.0.1:0"]);
        let older = broker.data_dir().with_extension("older");
        let flags = format!("--partitions 2 --rate 3000 --queue {PERSISTENT}");
        let running = start_load(&broker.address(), &flags);
        wait_for_records(&running, RECORDS);
        broker.kill();
        copy(&broker.data_dir(), &older);
        broker.restart();
        wait_for_records(&running, RECORDS);
        wait_until("the group has gone on", PATIENCE, || {
            let letters =
                Scrape::of(&broker).sum("hutong_queue_records_total", &[("fate", "dead")]);
            letters > 20.0
        });
        broker.kill();
        if forgets {
            fs::remove_dir_all(broker.data_dir()).unwrap();
            fs::rename(&older, broker.data_dir()).unwrap();
        }
        broker.restart();
        let acknowledged = running.progress.acknowledged();
        wait_until("records are acknowledged again", PATIENCE, || {
            running.progress.acknowledged() >= acknowledged + RECORDS
        });
        let report = finish(running);
        let came_again = report.failures.iter().any(|it| it.contains("came again"));
        assert!(came_again == forgets && report.is_clean() != forgets, "{:?}", report.failures);
        assert!(report.queue.is_some_and(|it| it.letters > 0 && it.deliveries > it.accepted));
    }
}

#[test]
fn an_ordered_queue_goes_through_a_kill_and_one_without_order_is_found_out() {
    for keeps_order in [true, false] {
        let mut broker = Broker::small(1, &[]);
        let at = &broker.address();
        let flags = format!("--partitions 1 --rate 3000 --queue --ordered {PERSISTENT}");
        let running = start_load(at, &flags);
        wait_for_records(&running, RECORDS / 2);
        if keeps_order {
            broker.kill_and_restart();
        } else {
            let groups = run(at, "group list");
            let group = groups.split_whitespace().find(|it| it.starts_with("verify-")).unwrap();
            run(at, &format!("group alter {group} --delete-config hutong.order"));
        }
        wait_for_records(&running, RECORDS);
        let report = finish(running);
        let is_found = report.failures.iter().any(|it| it.contains("of their key"));
        assert!(is_found != keeps_order && report.is_clean() == keeps_order, "{report}");
    }
}
