//! Reads the header `Retry-After`, which has seconds or a date (RFC 9110, section 10.2.3).

use std::time::{Duration, UNIX_EPOCH};

use ureq::http::HeaderMap;

/// The longest pause for which an endpoint can ask.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The pause for which a response's `Retry-After` header asks. `now` is in seconds since 1970.
pub fn pause(headers: &HeaderMap, now: i64) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok().map(str::trim);
    let asked = text("retry-after").filter(|asked| !asked.is_empty())?;
    let seconds = if asked.bytes().all(|byte| byte.is_ascii_digit()) {
        asked.parse().unwrap_or(u64::MAX)
    } else {
        // The date in `Retry-After` comes from the server's clock, so it is compared with the
        // response's `Date` header.
        let sent = text("date").and_then(date).unwrap_or(now);
        u64::try_from(date(asked)? - sent).unwrap_or(0)
    };
    Some(Duration::from_secs(seconds).min(PAUSE_MAX))
}

/// The seconds since 1970 of a date in one of HTTP's three forms (RFC 9110, section 5.6.7).
fn date(text: &str) -> Option<i64> {
    let since_1970 = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    i64::try_from(since_1970.as_secs()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_and_all_forms_of_dates_are_read() {
        // The time 2026-03-01T12:00:00Z, in seconds since 1970.
        let now = 1_772_366_400;
        for (asked, sent, seconds) in [
            ("7", "", Some(7)),
            ("99999999999999999999999", "", Some(60)),
            ("Sun, 01 Mar 2026 12:00:09 GMT", "", Some(9)),
            ("Sunday, 01-Mar-26 12:00:10 GMT", "", Some(10)),
            ("Sun Mar  1 12:00:11 2026", "", Some(11)),
            ("Sun, 01 Mar 2026 11:00:12 GMT", "Sun, 01 Mar 2026 11:00:00 GMT", Some(12)),
            ("Monday, 01-Mar-99 12:00:10 GMT", "", Some(0)),
            ("Sun, 31 Feb 2026 12:00:09 GMT", "", None),
            ("-1", "", None),
            ("", "", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("retry-after", asked.parse().unwrap());
            headers.insert("date", sent.parse().unwrap());
            assert_eq!(pause(&headers, now), seconds.map(Duration::from_secs), "{asked}");
        }
    }
}
