//! Our own programs, built before they are measured.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};

/// The variables of a login for another cluster, which must not count here.
pub const LOGIN: [&str; 4] =
    ["HUTONG_COMMAND_CONFIG", "HUTONG_USER", "HUTONG_PASSWORD", "HUTONG_SSL_CA"];

/// Where they are.
#[derive(Clone, Debug)]
pub struct Tools {
    folder: PathBuf,
}

impl Tools {
    /// Builds them as they are in the tree, so that nothing old is measured. If `HUTONG_BIN`
    /// names a broker, that one is taken, with the tools beside it.
    ///
    /// # Errors
    /// A sentence: they can't be built.
    pub fn build() -> anyhow::Result<Tools> {
        if let Some(broker) = std::env::var_os("HUTONG_BIN").filter(|name| !name.is_empty()) {
            let broker = std::path::absolute(broker).context("HUTONG_BIN names no file")?;
            let folder = broker.parent().context("HUTONG_BIN names no file")?.to_owned();
            return Ok(Tools { folder });
        }
        let me = std::env::current_exe().context("can't tell where this program is")?;
        let folder = me.parent().context("a program lies in a folder")?.with_file_name("release");
        let status = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
            .args(["build", "--release", "--quiet"])
            .args(["-p", "hutong", "-p", "hutong-load"])
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .status()
            .context("can't run cargo")?;
        if !status.success() {
            bail!("hutong and hutong-load can't be built");
        }
        Ok(Tools { folder })
    }

    /// One of them, to be run.
    pub fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.folder.join(name));
        for variable in LOGIN {
            command.env_remove(variable);
        }
        command
    }

    /// Where data goes unless somebody says otherwise: beside the programs, on a real disk.
    pub fn folder(&self) -> &Path {
        &self.folder
    }
}
