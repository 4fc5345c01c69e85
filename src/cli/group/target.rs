//! The values of options that say which offsets to set, and where to.

use std::time::Duration;
use time::{Date, Month};

/// The units of an age, in seconds.
const AGE_UNITS: [(char, u64); 4] = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)];

/// A topic with all or some of its partitions, such as `orders` or `orders:0,3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partitions {
    pub topic: String,
    /// The partitions' numbers. If it is empty, all partitions are meant.
    pub numbers: Vec<i32>,
}

impl std::str::FromStr for Partitions {
    type Err = String;

    fn from_str(text: &str) -> Result<Partitions, String> {
        let (topic, numbers) = text.split_once(':').unwrap_or((text, ""));
        let wrong = || format!("'{text}' is not of the form TOPIC or TOPIC:PARTITION,PARTITION");
        if topic.is_empty() || (text.contains(':') && numbers.is_empty()) {
            return Err(wrong());
        }
        let numbers = numbers.split(',').filter(|number| !number.is_empty());
        let numbers = numbers.map(|number| number.parse().ok().filter(|number: &i32| *number >= 0));
        let numbers = numbers.collect::<Option<_>>().ok_or_else(wrong)?;
        Ok(Partitions { topic: topic.to_owned(), numbers })
    }
}

/// Reads an age such as `15m`.
pub fn age(text: &str) -> Result<Duration, &'static str> {
    let age = AGE_UNITS.iter().find_map(|&(unit, seconds)| {
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        Some(Duration::from_secs(u64::from(count) * seconds))
    });
    age.ok_or("give an age like 30s, 15m, 2h or 7d")
}

/// A moment, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment(pub i64);

impl std::str::FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Moment, String> {
        if let Ok(ms) = text.parse::<i64>()
            && ms >= 0
        {
            return Ok(Moment(ms));
        }
        iso_8601(text).map(Moment).ok_or_else(|| {
            format!(
                "'{text}' is neither milliseconds since 1970 nor a time like 2026-11-22T08:30:00Z"
            )
        })
    }
}

/// Parses a time like `2026-11-22T08:30:00.000+08:00`. The seconds, their fraction and the time
/// zone may be missing. The default zone is UTC, as in Kafka's own tool.
fn iso_8601(text: &str) -> Option<i64> {
    let (date, time) = text.split_once('T')?;
    let (time, ahead_minutes) = without_zone(time)?;
    let (time, ms) = match time.split_once('.') {
        Some((time, fraction)) => (time, milliseconds(fraction)?),
        None => (time, 0),
    };
    let numbers = |text: &str, by: char| text.split(by).map(number).collect::<Option<Vec<i64>>>();
    let (date, time_of_day) = (numbers(date, '-')?, numbers(time, ':')?);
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
    // Negative times have special meanings for a broker.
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
    digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_read() {
        let read = |text: &str| text.parse::<Partitions>().map(|p| (p.topic, p.numbers));
        assert_eq!(read("orders"), Ok(("orders".to_owned(), vec![])));
        assert_eq!(read("orders:0,3"), Ok(("orders".to_owned(), vec![0, 3])));
        for wrong in ["", ":1", "a:", "a:x", "a:-1"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn moments_are_read() {
        let read = |text: &str| text.parse::<Moment>().map(|moment| moment.0);
        assert_eq!(read("0"), Ok(0));
        assert_eq!(read("1700000000123"), Ok(1_700_000_000_123));
        assert_eq!(read("1970-01-01T00:00Z"), Ok(0));
        assert_eq!(read("2000-02-29T12:00:01Z"), Ok(951_825_601_000));
        assert_eq!(read("2026-11-22T08:30:00Z"), Ok(1_795_336_200_000));
        for wrong in ["yesterday", "-5", "2026-13-01T00:00Z", "2026-01-01", "2026-01-01T24:00Z"] {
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
