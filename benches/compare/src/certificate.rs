//! The one certificate that all systems with TLS show, made by `hutong cert`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::child::output_of;
use crate::tools::Tools;

/// The certificate's files.
#[derive(Debug)]
pub struct Certificate {
    folder: PathBuf,
}

impl Certificate {
    /// The files below the directory of a run. They needn't exist yet.
    pub fn below(work: &Path) -> Certificate {
        Certificate { folder: work.join("tls") }
    }

    /// Makes a CA, and a certificate for 127.0.0.1.
    ///
    /// # Errors
    /// A sentence: the files can't be written.
    pub fn create(&self, tools: &Tools) -> anyhow::Result<()> {
        for words in [&["create-ca"][..], &["create-node", "--host", "127.0.0.1"]] {
            output_of(tools.command("hutong").arg("cert").args(words).arg(&self.folder))?;
        }
        let wrong = || format!("can't write {}", self.key_and_chain());
        let key = fs::read(self.key()).with_context(wrong)?;
        let chain = fs::read(self.chain()).with_context(wrong)?;
        // The copy has the key's permissions.
        fs::copy(self.key(), self.key_and_chain()).with_context(wrong)?;
        fs::write(self.key_and_chain(), [key, chain].concat()).with_context(wrong)
    }

    /// The file that clients trust.
    pub fn ca(&self) -> String {
        self.file("ca.crt")
    }

    /// The broker's certificate.
    pub fn chain(&self) -> String {
        self.file("node.crt")
    }

    /// The broker's private key.
    pub fn key(&self) -> String {
        self.file("node.key")
    }

    /// Both in one file, as Kafka wants them.
    pub fn key_and_chain(&self) -> String {
        self.file("node.pem")
    }

    fn file(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }
}
