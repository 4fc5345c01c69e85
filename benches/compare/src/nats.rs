//! NATS JetStream: got as a Go module, and started as one server.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::child::output_of;

const MODULE: &str = "github.com/nats-io/nats-server/v2";
const VERSION: &str = "v2.15.3";

/// The server's program.
#[derive(Clone, Debug)]
pub struct Nats {
    program: PathBuf,
}

impl Nats {
    /// Builds the server, unless it is there.
    ///
    /// # Errors
    /// A sentence on what is missing.
    pub fn install(folder: &Path) -> anyhow::Result<Nats> {
        let folder = folder.join(format!("nats-{VERSION}"));
        let program = folder.join("nats-server");
        if program.is_file() {
            return Ok(Nats { program });
        }
        eprintln!("getting NATS {VERSION} with go");
        fs::create_dir_all(&folder).with_context(|| format!("can't make {}", folder.display()))?;
        output_of(
            Command::new("go")
                .args(["install", &format!("{MODULE}@{VERSION}")])
                .env("GOBIN", &folder),
        )
        .context("can't get NATS")?;
        Ok(Nats { program })
    }

    /// Writes a configuration into `folder`, and says how to start a server with it.
    ///
    /// # Errors
    /// A sentence: the disk refuses.
    pub fn prepare(&self, folder: &Path, port: u16, syncs_always: bool) -> anyhow::Result<Command> {
        let file = folder.join("nats.conf");
        fs::write(&file, settings_of(port, &folder.join("nats"), syncs_always))
            .with_context(|| format!("can't write {}", file.display()))?;
        let mut command = Command::new(&self.program);
        command.arg("--config").arg(&file);
        Ok(command)
    }
}

/// The version, for the page.
pub fn version() -> &'static str {
    VERSION.trim_start_matches('v')
}

/// The configuration file. All other settings are as NATS comes.
fn settings_of(port: u16, data: &Path, syncs_always: bool) -> String {
    let sync = if syncs_always { "  sync_interval: always\n" } else { "" };
    format!(
        "listen: \"127.0.0.1:{port}\"\njetstream {{\n  store_dir: \"{}\"\n{sync}}}\n",
        data.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_of_the_two_syncs_always() {
        let as_it_comes = settings_of(1, Path::new("/data"), false);
        let always = settings_of(1, Path::new("/data"), true);
        assert!(!as_it_comes.contains("sync"));
        assert_eq!(always.replace("  sync_interval: always\n", ""), as_it_comes);
    }
}
