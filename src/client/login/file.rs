//! The file of `--command-config`. It says where the cluster is, and how to log in there.

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Error, Result};

use super::registry::{self, RegistryProperties};
use super::settings::LoginSettings;
use super::{Login, properties, usage};
use crate::command_line::UsageError;
use crate::connection::Endpoint;
use hutong_tls::secret_file;

/// The environment variable that stands for `--command-config`.
pub(super) const VARIABLE: &str = "HUTONG_COMMAND_CONFIG";

/// A file of client properties, read once.
#[derive(Clone)]
pub struct PropertiesFile {
    path: PathBuf,
    /// The file's text, or the reason why it can't be read.
    text: Result<String, String>,
}

impl PropertiesFile {
    /// Reads the file. A failure is reported when the file is used.
    pub fn read(path: PathBuf) -> PropertiesFile {
        PropertiesFile { text: secret_file::read_small(&path), path }
    }

    /// The file that the environment names.
    pub(crate) fn of_variable() -> Option<PropertiesFile> {
        let path = std::env::var_os(VARIABLE).filter(|path| !path.is_empty())?;
        Some(PropertiesFile::read(path.into()))
    }

    /// The path from which the properties were read.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The addresses of the cluster, if the file has any. `is_needed` says that no option or
    /// variable names a cluster either.
    ///
    /// # Errors
    /// A sentence, if the file tries to name a cluster and fails.
    pub fn servers(&self, is_needed: bool) -> Result<Option<Vec<Endpoint>>, String> {
        // The login reports a file that can't be read, before anything connects.
        let Ok(text) = &self.text else { return Ok(None) };
        properties::servers(text, is_needed)
            .map_err(|why| format!("{}: {why}", self.path.display()))
    }

    /// The login that this file describes by itself, without options and variables.
    ///
    /// # Errors
    /// Which property is wrong or missing.
    pub fn login(&self) -> Result<Login, UsageError> {
        self.settings().and_then(LoginSettings::into_login).map_err(usage)
    }

    pub(super) fn registry(&self) -> Result<RegistryProperties> {
        let text = self.text.clone().map_err(Error::msg)?;
        registry::read(&text).with_context(|| self.path.display().to_string())
    }

    pub(super) fn settings(&self) -> Result<LoginSettings> {
        let text = self.text.clone().map_err(Error::msg)?;
        properties::read(&text).with_context(|| self.path.display().to_string())
    }
}

/// Leaves out the file's text, because it contains passwords.
impl fmt::Debug for PropertiesFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PropertiesFile").field(&self.path).finish()
    }
}
