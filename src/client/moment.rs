//! Times as people write them, in every command.

use std::str::FromStr;

use time::{Date, Month};

use crate::records::now_ms;
use hutong_protocol::model::units::duration;

/// A moment, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment(pub i64);

impl FromStr for Moment {
    type Err = String;

    /// Reads a date with or without a time, seconds or milliseconds since 1970, an age, or `now`.
    fn from_str(text: &str) -> Result<Moment, String> {
        let text = text.trim();
        if let Some(ms) = text.strip_prefix('@').and_then(with_unit) {
            return Ok(Moment(ms));
        }
        let digits = text.strip_prefix('@').unwrap_or(text);
        if let Some(count) = number(digits) {
            // Digits that spell a date may also be a count since 1970, so they are refused without
            // a unit. A leading `@` doesn't settle that, because `hutong topic trim --before` needs
            // the `@` for any time in digits.
            if let Some(date) = as_date(digits) {
                let unit = if looks_like_seconds(count) { "s" } else { "ms" };
                return Err(format!(
                    "{digits} may be a date or a count since 1970: write {date} or @{digits}{unit}"
                ));
            }
            return since_1970(count).map(Moment);
        }
        if let Some(ms) = calendar(text) {
            return Ok(Moment(ms));
        }
        let age = text.strip_prefix('-').or(text.strip_suffix(" ago")).unwrap_or(text);
        match duration(if text == "now" { "0s" } else { age }) {
            Ok(age) => Ok(Moment((now_ms() - age.as_millis() as i64).max(0))),
            Err(why) if age.ends_with('M') => Err(why),
            Err(_) => Err(format!(
                "{text:?} is neither a time like 2026-11-22T08:30Z, nor an age like 15m, nor \
                 seconds or milliseconds since 1970"
            )),
        }
    }
}

/// Whether a count since 1970 has the ten digits of `date +%s`. As milliseconds, it would lie in
/// the first months of 1970.
pub fn looks_like_seconds(count: i64) -> bool {
    (1_000_000_000..10_000_000_000).contains(&count)
}

/// Reads a number with the suffix `s` or `ms`, and returns it in milliseconds.
fn with_unit(text: &str) -> Option<i64> {
    match text.strip_suffix("ms") {
        Some(digits) => number(digits),
        None => number(text.strip_suffix('s')?)?.checked_mul(1000),
    }
}

/// The date of this century that digits such as `2026112208` spell, in the form that [`calendar`]
/// reads.
fn as_date(digits: &str) -> Option<String> {
    let (century, time) = match (digits.get(..2)?, digits.len()) {
        ("20", 8 | 10 | 12 | 14 | 17) => ("", digits.len() - 8),
        // Digits that begin with 21 or more may be a date with a two-digit year. They can't be
        // today's seconds since 1970, which don't begin that way before 2036.
        (year, 10 | 12) if year > "20" => ("20", digits.len() - 6),
        _ => return None,
    };
    let mut date = format!("{century}{digits}{}", if time == 2 { "00" } else { "" });
    for (at, mark) in [(4, '-'), (7, '-'), (10, 'T'), (13, ':'), (16, ':'), (19, '.')] {
        if at < date.len() {
            date.insert(at, mark);
        }
    }
    if time > 0 {
        date.push('Z');
    }
    calendar(&date).map(|_| date)
}

fn since_1970(count: i64) -> Result<i64, String> {
    let finer = [1_000_000, 1_000_000_000].map(|per_second| count / per_second);
    match count {
        _ if looks_like_seconds(count) => Ok(count * 1000),
        _ if finer.iter().any(|seconds| (1_000_000_000..2_000_000_000).contains(seconds)) => {
            Err(format!("{count} looks like micro- or nanoseconds since 1970: give milliseconds"))
        }
        _ => Ok(count),
    }
}

/// Reads a date, which may be followed by a `T` or a space and a time. Returns milliseconds since
/// 1970.
pub fn calendar(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((&text, "00:00"));
    iso_8601(date, &time.replace(' ', "").replace("UTC", "Z").replace(',', "."))
}

/// Parses a time like `2026-11-22T08:30:00.000+08:00`. The seconds, their fraction and the time
/// zone may be missing. The default zone is UTC, as in Kafka's own tool.
fn iso_8601(date: &str, time: &str) -> Option<i64> {
    let (time, ahead_minutes) = without_zone(time)?;
    let (time, ms) = match time.split_once('.') {
        Some((time, fraction)) => (time, milliseconds(fraction)?),
        None => (time, 0),
    };
    let numbers = |text: &str, by: char| text.split(by).map(number).collect::<Option<Vec<i64>>>();
    let date = numbers(date, '-')?;
    let time_of_day = numbers(time, ':')?;
    let [year, month @ 1..=12, day @ 1..=31] = date[..] else { return None };
    let (hour, minute, second) = match time_of_day[..] {
        [hour, minute] if ms == 0 => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    if hour > 23 || minute > 59 || second > 59 || !(1970..=9999).contains(&year) {
        return None;
    }
    let month = Month::try_from(month as u8).ok()?;
    let midnight = Date::from_calendar_date(year as i32, month, day as u8).ok()?.midnight();
    let minutes = midnight.assume_utc().unix_timestamp() / 60 + hour * 60 + minute - ahead_minutes;
    // Times before 1970 are refused, since negative timestamps have special meanings for a broker.
    Some((minutes * 60 + second) * 1000 + ms).filter(|ms| *ms >= 0)
}

/// Splits the zone off a time of day, and says how many minutes that zone is ahead of UTC.
fn without_zone(time: &str) -> Option<(&str, i64)> {
    if let Some(time) = time.strip_suffix('Z') {
        return Some((time, 0));
    }
    let Some(at) = time.find(['+', '-']) else { return Some((time, 0)) };
    let (time, zone) = time.split_at(at);
    let (sign, zone) = zone.split_at(1);
    let (hours, minutes) = match zone.split_once(':') {
        Some(parts) => parts,
        None if zone.len() == 2 => (zone, "00"),
        None => zone.split_at_checked(2)?,
    };
    let (2, 2) = (hours.len(), minutes.len()) else { return None };
    let (hours @ 0..=18, minutes @ 0..=59) = (number(hours)?, number(minutes)?) else {
        return None;
    };
    let ahead = hours * 60 + minutes;
    Some((time, if sign == "-" { -ahead } else { ahead }))
}

/// The milliseconds in the digits of a fraction of a second.
fn milliseconds(fraction: &str) -> Option<i64> {
    number(fraction)?;
    number(&format!("{fraction:0<3}")[..3])
}

/// Parses a number that consists of digits only.
fn number(digits: &str) -> Option<i64> {
    if digits.bytes().all(|byte| byte.is_ascii_digit()) { digits.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_read() {
        let read = |text: &str| text.parse::<Moment>().map(|moment| moment.0);
        assert_eq!(read("0"), Ok(0));
        assert_eq!(read("1700000000123"), Ok(1_700_000_000_123));
        assert_eq!(read("1970-01-01T00:00Z"), Ok(0));
        assert_eq!(read("2000-02-29T12:00:01Z"), Ok(951_825_601_000));
        assert_eq!(read("2026-11-22T08:30:00Z"), Ok(1_795_336_200_000));
        for same in ["1795305600", "@1795305600", "2026-11-22", "2026-11-22 01:00:00 +0100"] {
            assert_eq!(read(same), Ok(1_795_305_600_000), "{same}");
        }
        for age in ["2h", "-2h", "2 hours ago"] {
            assert!(read(age).unwrap().abs_diff(now_ms() - 7_200_000) < 600_000, "{age}");
        }
        for wrong in [
            "yesterday",
            "-5",
            "2026-13-01T00:00Z",
            "01/02/2026",
            "1795336200000000",
            "2026-01-01T24:00Z",
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn moments_have_fractions_of_a_second_and_zones() {
        let read = |text: &str| text.parse::<Moment>().map(|moment| moment.0);
        let half_past_eight = 1_795_336_200_000;
        for same in [
            "2026-11-22T08:30:00.000Z",
            "2026-11-22T08:30:00.000",
            "2026-11-22T08:30",
            "2026-11-22T16:30:00.000+08:00",
            "2026-11-22T16:30+08",
            "2026-11-22T14:00:00+0530",
            "2026-11-21T23:30:00-09:00",
        ] {
            assert_eq!(read(same), Ok(half_past_eight), "{same}");
        }
        assert_eq!(read("2026-11-22T08:30:00.5Z"), Ok(half_past_eight + 500));
        assert_eq!(read("2026-11-22T08:30:00.123456789Z"), Ok(half_past_eight + 123));
        for wrong in [
            "2026-11-22T08:30:00.Z",
            "2026-11-22T08:30:00.x1Z",
            "2026-11-22T08:30.5Z",
            "2026-11-22T08:30:00+8",
            "2026-11-22T08:30:00+08:0",
            "2026-11-22T08:30:00+19:00",
            "2026-11-22T08:30:00+08:00Z",
            "2026-11-22T08:30:00+1é1",
            "2026-02-29T08:30:00Z",
            "2026-+1-22T08:30:00Z",
            "1970-01-01T00:00:00+01:00",
        ] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
