//! Reads and writes `ages.json`: when the node last ran, how its clock has jumped, and how long
//! retention still spares restored records. Older releases ignore the file.

use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::files::{read_if_there, replace_file};
use hutong_core::shard::boundary::ages::{AgeNotes, ClockJump, Spared};
use hutong_protocol::model::ids::FirstKey;
use hutong_protocol::model::time::Wallclock;

/// The file's name in the data directory.
pub(crate) const NAME: &str = "ages.json";

#[derive(Serialize, Deserialize)]
struct StoredNotes {
    as_of_ms: Option<i64>,
    jumps: Vec<StoredJump>,
    spared: Option<StoredSpared>,
    arrival_times_age_ms: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct StoredJump {
    by_ms: i64,
    age_ms: i64,
}

#[derive(Serialize, Deserialize)]
struct StoredSpared {
    last_key: u32,
    left_ms: i64,
}

/// Reads the notes. They are empty if the node hasn't written any.
///
/// # Errors
/// If the file can't be read or is damaged.
pub(crate) fn read(data_dir: &Path) -> Result<AgeNotes> {
    let file = data_dir.join(NAME);
    let Some(bytes) = read_if_there(&file)? else { return Ok(AgeNotes::default()) };
    let StoredNotes { as_of_ms, jumps, spared, arrival_times_age_ms } =
        serde_json::from_slice(&bytes).with_context(|| {
            format!("{} is damaged: check the clock, and remove it", file.display())
        })?;
    let jump = |StoredJump { by_ms, age_ms }| ClockJump { by_ms, age_ms };
    Ok(AgeNotes {
        as_of: as_of_ms.map(Wallclock),
        jumps: jumps.into_iter().map(jump).collect(),
        spared: spared.map(|StoredSpared { last_key, left_ms }| Spared {
            last_key: FirstKey(last_key),
            left_ms,
        }),
        arrival_times_age_ms,
    })
}

/// The content of the file.
pub(crate) fn encode(notes: &AgeNotes) -> std::io::Result<Vec<u8>> {
    let AgeNotes { as_of, jumps, spared, arrival_times_age_ms } = notes;
    let jump = |&ClockJump { by_ms, age_ms }| StoredJump { by_ms, age_ms };
    Ok(serde_json::to_vec_pretty(&StoredNotes {
        as_of_ms: as_of.map(|time| time.0),
        jumps: jumps.iter().map(jump).collect(),
        spared: spared
            .map(|Spared { last_key, left_ms }| StoredSpared { last_key: last_key.0, left_ms }),
        arrival_times_age_ms: *arrival_times_age_ms,
    })?)
}

/// Saves the notes.
///
/// # Errors
/// The system's error.
pub(crate) fn write(data_dir: &Path, notes: &AgeNotes) -> std::io::Result<()> {
    replace_file(data_dir, NAME, &encode(notes)?)
}
