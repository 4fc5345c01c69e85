//! Durations and sizes as people write them, in options, files and settings.

use std::time::Duration;

const MILLISECOND: Unit = (Duration::from_millis(1), "milliseconds");
const SECOND: Unit = (Duration::from_secs(1), "seconds");

/// The last words of the names of settings that count time.
const TIME_UNITS: [(&str, Unit); 3] =
    [("ms", MILLISECOND), ("seconds", SECOND), ("minutes", (Duration::from_secs(60), "minutes"))];

/// The duration that a number without a unit stands for, and the word for that unit.
type Unit = (Duration, &'static str);

/// Reads a duration such as `500ms`, `1.5h` or `1h 30m`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let wrong = |why| format!("{text:?} {why}: write it as 500ms, 30s, 15m, 2h or 7d");
    if text.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "M") {
        return Err(format!("{text:?} may mean minutes or months: write m, or months"));
    }
    match humantime::parse_duration(&text.trim().to_lowercase()) {
        // Kafka's protocol has no room for more.
        Ok(duration) if i64::try_from(duration.as_millis()).is_ok() => Ok(duration),
        Ok(_) | Err(humantime::DurationError::NumberOverflow) => {
            Err(wrong("is too long, or too exact"))
        }
        Err(_) if text.trim().parse::<f64>().is_ok() => Err(wrong("has no unit")),
        Err(_) => Err(wrong("is no duration")),
    }
}

/// Reads a plain number of a unit, or a duration that is a whole number of it.
fn count_of(text: &str, (unit, name): Unit) -> Result<i64, String> {
    if let Ok(count) = text.trim().parse() {
        return Ok(count);
    }
    let nanos = duration(text)?.as_nanos();
    let unit = unit.as_nanos();
    match nanos % unit {
        0 => Ok((nanos / unit) as i64),
        _ => Err(format!("{text:?} is no whole number of {name}")),
    }
}

/// Reads a number of seconds, or a duration.
pub fn seconds<const MIN: u64, const MAX: u64>(text: &str) -> Result<u64, String> {
    let count =
        u64::try_from(count_of(text, SECOND)?).ok().filter(|seconds| (MIN..=MAX).contains(seconds));
    count.ok_or_else(|| format!("it must be from {MIN} to {MAX} seconds"))
}

/// Reads a number of milliseconds, or a duration.
pub fn milliseconds<T: TryFrom<i64>>(text: &str) -> Result<T, String> {
    T::try_from(count_of(text, MILLISECOND)?).map_err(|_| "it is negative, or too long".into())
}

/// Reads a number of bytes such as `4096`, `128MiB` or `1.5G`. All units are powers of 1024.
pub fn size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let wrong = || format!("{text:?} is not a size; write it as 128MiB or 1GiB");
    let at = text
        .find(|character: char| !character.is_ascii_digit() && character != '.')
        .unwrap_or(text.len());
    let shift = match text[at..].trim().to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" | "ki" | "kib" => 10,
        "m" | "mb" | "mi" | "mib" => 20,
        "g" | "gb" | "gi" | "gib" => 30,
        "t" | "tb" | "ti" | "tib" => 40,
        _ => return Err(wrong()),
    };
    let (whole, fraction) = text[..at].split_once('.').unwrap_or((&text[..at], ""));
    match fraction.len() {
        3 => return Err(format!("the dot in {text:?} may divide thousands: use a smaller unit")),
        1.. if shift == 0 => return Err(wrong()),
        _ => {}
    }
    let digits: u64 = format!("{whole}{fraction}").parse().map_err(|_| wrong())?;
    let bytes = (u128::from(digits) << shift) / 10u128.saturating_pow(fraction.len() as u32);
    u64::try_from(bytes).map_err(|_| format!("{text} is more than any disk holds"))
}

/// The number that a setting's value stands for, if its name ends in a unit such as `.ms` or
/// `.bytes`. Brokers take plain numbers only.
pub fn number_of_setting(name: &str, value: &str) -> Result<Option<i64>, String> {
    let last = name.rsplit(['.', '-', '_']).next().unwrap_or_default();
    let number = match TIME_UNITS.iter().find(|(word, _)| *word == last) {
        Some((_, unit)) => count_of(value, *unit),
        None if last == "bytes" => value.trim().parse().or_else(|_| {
            i64::try_from(size(value)?).map_err(|_| format!("{value} is more than any disk holds"))
        }),
        None => return Ok(None),
    };
    number.map(Some)
}

/// A setting's value as a broker takes it.
pub fn setting(name: &str, value: &str) -> Result<String, String> {
    Ok(number_of_setting(name, value)?
        .map_or_else(|| value.to_owned(), |number| number.to_string()))
}

/// A setting's number with a unit, if that is exact and easier to read.
pub fn setting_with_unit(name: &str, value: &str) -> Option<String> {
    let number = value.parse::<i64>().ok().filter(|number| *number > 0)?;
    ["TiB", "GiB", "MiB", "KiB", "d", "h", "m", "s"].into_iter().find_map(|unit| {
        // As a size, `m` would be a mebibyte.
        let is_fitting = name.ends_with("bytes") == unit.ends_with('B');
        let one = number_of_setting(name, &format!("1{unit}")).ok()??;
        (is_fitting && one > 1 && number % one == 0).then(|| format!("{}{unit}", number / one))
    })
}

/// A size such as `512 B`, `4 KiB` or `1.5 GiB`.
pub fn human_bytes(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut size = bytes as f64 / 1024.0;
    let mut unit = 0;
    // 1023.95 would be shown as 1024.0, so it gets the next unit.
    while size >= 1023.95 && unit + 1 < UNITS.len() {
        size /= 1024.0;
        unit += 1;
    }
    let number = format!("{size:.1}");
    format!("{} {}", number.strip_suffix(".0").unwrap_or(&number), UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_people_write_them() {
        for text in ["90m", "1.5h", "1h30m", " 1h 30m ", "90 min", "1.5H", "5400s", "5400000ms"] {
            assert_eq!(duration(text), Ok(Duration::from_secs(5400)), "{text}");
        }
        for (text, why) in [
            ("5", "no unit"),
            ("3M", "minutes or months"),
            ("1,5h", "no duration"),
            ("-1s", "no duration"),
            ("", "no duration"),
            ("99999999999y", "too long"),
        ] {
            assert!(duration(text).is_err_and(|said| said.contains(why)), "{text}");
        }
        assert_eq!((seconds::<1, 60>("5"), seconds::<1, 60>("1m")), (Ok(5), Ok(60)));
        assert!(seconds::<1, 60>("2m").is_err() && seconds::<0, 60>("500ms").is_err());
    }

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for text in ["1572864", "1536k", "1.5MiB", "1.5Mi", "1.50 MB", " 1536 KiB"] {
            assert_eq!(size(text), Ok(3 << 19), "{text}");
        }
        for text in ["", ".", "1.5", "1.000MB", "1,5MB", "1.2.3M", "-1", "12 parsecs", "99999999T"]
        {
            assert!(size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_setting_has_the_unit_of_its_name() {
        for (name, typed, number) in [
            ("retention.ms", "1d", "86400000"),
            ("offsets.retention.minutes", "2h", "120"),
            ("retention.bytes", "3GiB", "3221225472"),
        ] {
            assert_eq!(setting(name, typed).as_deref(), Ok(number));
            assert_eq!(setting_with_unit(name, number).as_deref(), Some(typed));
            assert_eq!(setting(name, "-1").as_deref(), Ok("-1"));
            assert_eq!(setting_with_unit(name, "1001"), None);
        }
        assert_eq!(setting("hutong.filter", "1d").as_deref(), Ok("1d"));
        assert!(setting("offsets.retention.minutes", "30s").is_err());
        assert!(setting("retention.ms", "1GiB").is_err());
    }
}
