//! Reads random bytes from the system.

use std::fs::File;
use std::io::Read;

use anyhow::{Context, Result};

/// Random bytes from the system.
pub fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")
        .and_then(|mut file| file.read_exact(&mut bytes))
        .context("can't read random bytes from /dev/urandom")?;
    Ok(bytes)
}
