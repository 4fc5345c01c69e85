//! The thread that checks a node's certificate files for changes, and warns before certificates
//! expire.
//!
//! The files' contents are compared, because their modification times would miss a link that now
//! points to another file.

use std::time::{Duration, Instant};

use super::certificates::{Expiry, now};
use super::mistakes::date;
use super::node::NodeTls;

/// How often the files are read.
const CHECK_PERIOD: Duration = Duration::from_secs(2);
/// How often a warning is repeated while its cause lasts.
const REMINDER_PERIOD: Duration = Duration::from_secs(3600);
/// How long before a certificate's end the warnings begin.
const WARNING_SECONDS: i64 = 30 * 24 * 3600;

/// Checks the certificate files regularly, and whenever `bell` receives a message. It never
/// returns.
pub fn watch(tls: &NodeTls, bell: &flume::Receiver<()>) {
    let mut reminder = Instant::now();
    let mut said = None;
    loop {
        if Instant::now() >= reminder {
            reminder = Instant::now() + REMINDER_PERIOD;
            said = None;
            tls.expiries().iter().for_each(warn_of);
        }
        let is_asked = bell.recv_timeout(CHECK_PERIOD).is_ok();
        let result = tls.replace().map_err(|error| format!("{error:#}"));
        match &result {
            Ok(true) => {
                tracing::info!("reloaded the certificates: new connections use them");
                reminder = Instant::now();
            }
            Ok(false) if is_asked => tracing::info!("the certificate files haven't changed"),
            Err(why) if is_asked || said.as_ref() != Some(why) => {
                tls.count_failed_reload();
                tracing::warn!("keeps the old certificates: {why}");
            }
            Ok(false) | Err(_) => {}
        }
        said = result.err();
    }
}

fn warn_of(Expiry { file, not_after }: &Expiry) {
    let end = date(*not_after);
    match not_after - now() {
        ..0 => tracing::error!("the certificate in {file} expired at {end}: replace the file"),
        0..WARNING_SECONDS => {
            tracing::warn!("the certificate in {file} expires at {end}: replace the file in time");
        }
        _ => {}
    }
}
