//! A directory as a bucket. Its root is never created, since it may be on an unmounted share. The
//! library's own store would create it, and make files that all may read.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, fchown, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::failure::{Failure, PATIENCE, length_to_read, within};
use super::{Listed, random_name};

/// The threads for calls that block. They start when needed, and end when idle.
pub const THREADS_MAX: usize = 8;
/// How the name of a file in the root begins while it is written.
const PARTIAL: &str = ".hutong-partial-";
/// A partial file that hasn't changed for this long has lost its writer.
const ABANDONED_SECONDS: i64 = 3600;
/// A share shows no progress, so a transfer that is slower than this counts as hung.
const BYTES_A_SECOND_MIN: u64 = 100_000;

pub struct Directory {
    root: PathBuf,
    /// Work waits here, where its deadline frees its bytes even if all threads hang.
    threads: Arc<Semaphore>,
}

impl Directory {
    pub fn new(root: &Path) -> Directory {
        Directory { root: root.into(), threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }

    pub async fn put(&self, name: String, bytes: Bytes) -> Result<(), Failure> {
        let put = self.run(bytes.len(), move |root| {
            let partial = root.join(format!("{PARTIAL}{}", random_name()));
            write(root, &partial, &name, &bytes).inspect_err(|_| _ = fs::remove_file(&partial))
        });
        put.await?.ok_or_else(|| Failure::Away("it was removed while it was written".into()))
    }

    pub async fn get(&self, name: String, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        let path = self.root.join(&name);
        let found = self.run(0, move |root| fs::metadata(root.join(name))).await?;
        let size = found.filter(|it| it.is_file()).ok_or_else(Failure::absent)?.len();
        let start = range.as_ref().map_or(0, |it| it.start);
        let length = length_to_read(range, size)?;
        let read = self.run(length, move |_| {
            let mut bytes = vec![0; length];
            File::open(path)?.read_exact_at(&mut bytes, start)?;
            Ok(bytes.into())
        });
        read.await?.ok_or_else(Failure::absent)
    }

    pub async fn list(&self, folder: &str) -> Result<Vec<Listed>, Failure> {
        let (mut listed, mut folders) = (Vec::new(), vec![PathBuf::from(folder)]);
        while let Some(next) = folders.pop() {
            // Hutong's own objects must never seem to be missing. They are below an owner's number.
            let name = next.to_string_lossy().into_owned();
            let is_owner = |top: &str| top.len() == 16 && u64::from_str_radix(top, 16).is_ok();
            let is_foreign = name != folder && !name.split('/').next().is_some_and(is_owner);
            let found = self.run(0, move |root| match read_folder(root, &next) {
                Err(error) if error.kind() != ErrorKind::PermissionDenied => Err(error),
                Err(_) if is_foreign => Ok(Default::default()),
                Err(error) => Err(io::Error::new(error.kind(), format!("{name}/: {error}"))),
                read => read,
            });
            let (files, below) = found.await?.unwrap_or_default();
            listed.extend(files);
            folders.extend(below);
        }
        Ok(listed)
    }

    pub async fn delete(&self, name: String) -> Result<(), Failure> {
        let deleted = self.run(0, move |root| {
            fs::remove_file(root.join(&name))?;
            // This stops at the first folder that isn't empty.
            let _ = folders_of(root, &name).rev().try_for_each(fs::remove_dir);
            Ok(())
        });
        deleted.await.map(drop)
    }

    /// Does work that blocks. `None` means that the root is there, and something below it isn't.
    async fn run<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>, Failure> {
        let root = self.root.clone();
        let done = async {
            let thread = self.threads.clone().acquire_owned().await;
            let done = tokio::task::spawn_blocking(move || {
                let _thread = thread;
                match work(&root) {
                    Err(error) if is_absent(&error) && root.is_dir() => Ok(None),
                    result => result.map(Some).map_err(failure),
                }
            });
            done.await.expect("the work doesn't panic")
        };
        within(PATIENCE + Duration::from_secs(bytes as u64 / BYTES_A_SECOND_MIN), done).await
    }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

fn failure(error: io::Error) -> Failure {
    Failure::Refused(match error.kind() {
        _ if is_absent(&error) => "the bucket's directory isn't there: create or mount it".into(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            format!("{error}: let this user read and write the bucket's directory")
        }
        _ => return Failure::Away(format!("{error}: check the bucket's file system")),
    })
}

/// The folders between the root and an object, from the top.
fn folders_of(root: &Path, name: &str) -> impl DoubleEndedIterator<Item = PathBuf> {
    name.match_indices('/').map(move |(at, _)| root.join(&name[..at]))
}

fn write(root: &Path, partial: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(partial)?;
    // The new file tells the time of the share, which may not be ours.
    remove_abandoned(root, file.metadata()?.mtime());
    // The nodes must be able to read what a command under sudo writes. Only root can give it away.
    let user = fs::metadata(root.join("claims")).or_else(|_| fs::metadata(root))?.uid();
    let user = (file.metadata()?.uid() == 0).then_some(user);
    let _ = fchown(&file, user, None);
    file.write_all(bytes)?;
    file.sync_all()?;
    let place = || {
        for folder in folders_of(root, name) {
            match DirBuilder::new().mode(0o700).create(&folder) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                made => made.map(|()| _ = lchown(&folder, user, None))?,
            }
        }
        fs::rename(partial, root.join(name))
    };
    // A delete removes empty folders, even one that was just made.
    (0..10).fold(place(), |placed, _| placed.or_else(|_| place()))?;
    // Another writer may have made a folder, and not flushed its parent yet.
    folders_of(root, name).chain([root.into()]).try_for_each(|it| File::open(it)?.sync_all())
}

fn remove_abandoned(root: &Path, now: i64) {
    for entry in fs::read_dir(root).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(PARTIAL)
            && entry.metadata().is_ok_and(|it| it.mtime() < now - ABANDONED_SECONDS)
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// The objects and the folders that are directly in a folder.
fn read_folder(root: &Path, folder: &Path) -> io::Result<(Vec<Listed>, Vec<PathBuf>)> {
    let (mut files, mut folders) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(root.join(folder))? {
        let own = entry?.file_name();
        // File systems have entries of their own, such as `.snapshot` and `.nfs0001`.
        if own.as_encoded_bytes().starts_with(b".") || own == "lost+found" {
            continue;
        }
        let path = folder.join(own);
        match fs::metadata(root.join(&path)) {
            Ok(it) if it.is_dir() => folders.push(path),
            Ok(it) => files.push(Listed {
                name: path.to_string_lossy().into(),
                bytes: it.len(),
                modified_ms: it.mtime() * 1000 + it.mtime_nsec() / 1_000_000,
            }),
            Err(error) if is_absent(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok((files, folders))
}
