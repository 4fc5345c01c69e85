//! The two files of a certificate and its key.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// `NAME.crt` and `NAME.key` in a directory.
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl CertificateFiles {
    /// The paths of the certificate and the key with this name in a directory.
    pub fn new(dir: &Path, name: &str) -> CertificateFiles {
        CertificateFiles {
            certificate: dir.join(format!("{name}.crt")),
            key: dir.join(format!("{name}.key")),
        }
    }

    /// The path of the certificate or of the key, if either file exists.
    pub fn existing(&self) -> Option<&PathBuf> {
        [&self.certificate, &self.key].into_iter().find(|path| path.symlink_metadata().is_ok())
    }

    /// Writes both files under other names, and then renames them. So a running node never reads
    /// half a file, and a full disk leaves the old pair as it is.
    pub fn write(&self, certificate: &str, key: &str) -> Result<()> {
        let draft = |path: &Path| path.with_added_extension(format!("{}.new", std::process::id()));
        let paths = [&self.key, &self.certificate];
        let written = write_new(&draft(&self.key), key, 0o600)
            .and_then(|()| write_new(&draft(&self.certificate), certificate, 0o644))
            .and_then(|()| paths.iter().try_for_each(|path| fs::rename(draft(path), path)));
        if written.is_err() {
            for path in paths {
                let _ = fs::remove_file(draft(path));
            }
        }
        written.with_context(|| format!("can't write {} and its key", self.certificate.display()))
    }
}

fn write_new(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
