//! A directory that serves as a bucket. Its root is never created, since it may lie on a network
//! file system that isn't mounted. The local store of `object_store` isn't used, because it would
//! create the root, and make files that all users may read.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, fchown, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::failure::{Failure, REQUEST_TIMEOUT, length_to_read, within};
use super::{ListedObject, random_name};

/// How many threads make blocking calls to the file system. They start when needed, and end when
/// idle.
pub const THREADS_MAX: usize = 8;
/// The prefix of a temporary file in the root. An object is written to such a file, and then
/// renamed.
const PARTIAL: &str = ".hutong-partial-";
/// A temporary file that hasn't changed for so many seconds has lost its writer, and is deleted.
const ABANDONED_SECONDS: i64 = 3600;
/// A transfer that moves fewer bytes a second is taken to hang. A call to a file system reports no
/// progress, so only its total time can be limited.
const BYTES_A_SECOND_MIN: u64 = 100_000;

/// How many times the rename of a written file to its object's name is retried.
const RENAME_RETRIES: usize = 10;

pub struct Directory {
    root: PathBuf,
    /// One permit for each thread. A request waits for a permit and not in the threads' queue, so
    /// its timeout frees its memory even if all threads hang.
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
        let size = found.filter(|metadata| metadata.is_file()).ok_or_else(Failure::absent)?.len();
        let start = range.as_ref().map_or(0, |range| range.start);
        let length = length_to_read(range, size)?;
        let read = self.run(length, move |_| {
            let mut bytes = vec![0; length];
            File::open(path)?.read_exact_at(&mut bytes, start)?;
            Ok(bytes.into())
        });
        read.await?.ok_or_else(Failure::absent)
    }

    pub async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, Failure> {
        let identity = self.run(0, DirectoryIdentity::of).await?;
        let mut listed = Vec::new();
        let mut folders = vec![PathBuf::from(folder)];
        while let Some(next) = folders.pop() {
            // A folder that this user may not read is skipped, unless it may have Hutong's objects.
            // These must never seem to be missing.
            let name = next.to_string_lossy().into_owned();
            let is_foreign = name != folder && !is_own(&next);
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
        // A file that vanishes during a listing counts as deleted. But all files vanish when their
        // file system is unmounted.
        if self.run(0, DirectoryIdentity::of).await? != identity {
            return Err(Failure::incomplete_listing("the directory was unmounted or replaced"));
        }
        Ok(listed)
    }

    pub async fn delete(&self, name: String) -> Result<(), Failure> {
        let deleted = self.run(0, move |root| {
            fs::remove_file(root.join(&name))?;
            // The object's folders are removed from the innermost on, until one isn't empty.
            let _ = folders_of(root, &name).rev().try_for_each(fs::remove_dir);
            Ok(())
        });
        deleted.await.map(drop)
    }

    /// Runs blocking file operations on another thread, with a timeout that grows with `bytes`.
    /// Returns `None` if the root exists, but a file or folder below it doesn't.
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
        within(REQUEST_TIMEOUT + Duration::from_secs(bytes as u64 / BYTES_A_SECOND_MIN), done).await
    }
}

/// Tells the bucket's directory from another one at the same path, such as an empty mount point.
#[derive(PartialEq, Eq)]
struct DirectoryIdentity {
    device: u64,
    inode: u64,
}

impl DirectoryIdentity {
    fn of(root: &Path) -> io::Result<DirectoryIdentity> {
        // Only a look inside the directory makes an automounter mount it.
        let metadata = fs::metadata(root.join("."))?;
        Ok(DirectoryIdentity { device: metadata.dev(), inode: metadata.ino() })
    }
}

/// Whether a path lies in the folder of the claims, or in one that is named like a cluster's owner
/// number. `core/packs` defines these names, but this crate doesn't depend on the core.
fn is_own(path: &Path) -> bool {
    let top = path.iter().next().unwrap_or_default().to_string_lossy();
    top == "claims" || (top.len() == 16 && u64::from_str_radix(&top, 16).is_ok())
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
    // The modification time of the file just created gives the file server's current time, which
    // may differ from this machine's.
    remove_abandoned(root, file.metadata()?.mtime());
    // The nodes must be able to read the objects that a command under sudo writes. So root gives
    // its files to the user who owns the bucket. Other users can't change a file's owner.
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
    // A concurrent delete removes empty folders, even one that was just made for this object. So
    // making the folders and renaming the file into them is retried.
    let mut placed = place();
    for _ in 0..RENAME_RETRIES {
        placed = placed.or_else(|_| place());
    }
    placed?;
    // All folders above the object are synced, since another writer may have made one of them
    // without having synced its parent yet.
    folders_of(root, name)
        .chain([root.into()])
        .try_for_each(|folder| File::open(folder)?.sync_all())
}

fn remove_abandoned(root: &Path, now: i64) {
    for entry in fs::read_dir(root).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(PARTIAL)
            && entry.metadata().is_ok_and(|metadata| metadata.mtime() < now - ABANDONED_SECONDS)
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// The objects and the folders that are directly in a folder.
fn read_folder(root: &Path, folder: &Path) -> io::Result<(Vec<ListedObject>, Vec<PathBuf>)> {
    let mut files = Vec::new();
    let mut folders = Vec::new();
    for entry in fs::read_dir(root.join(folder))? {
        let own = entry?.file_name();
        // The entries that file systems make for themselves are skipped, such as `.snapshot` and
        // `.nfs0001`.
        if own.as_encoded_bytes().starts_with(b".") || own == "lost+found" {
            continue;
        }
        let path = folder.join(own);
        match fs::metadata(root.join(&path)) {
            Ok(metadata) if metadata.is_dir() => folders.push(path),
            Ok(metadata) => files.push(ListedObject {
                name: path.to_string_lossy().into(),
                bytes: metadata.len(),
                modified_ms: metadata.mtime() * 1000 + metadata.mtime_nsec() / 1_000_000,
            }),
            Err(error) if !is_absent(&error) => return Err(error),
            // Hutong's objects may lie behind this link, on a file system that isn't mounted.
            Err(_) if is_own(&path) && root.join(&path).is_symlink() => {
                return Err(io::Error::other(format!("{} is a broken link", path.display())));
            }
            Err(_) => {}
        }
    }
    Ok((files, folders))
}
