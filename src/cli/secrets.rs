//! Hides the secrets in the URLs of the command line: from `ps`, in which all users of the host
//! read it, and from the program's own messages.

use std::ffi::{CStr, OsString, c_char};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::sync::OnceLock;

/// The logins in the URLs of the command line, each as `://LOGIN@`.
static LOGINS: OnceLock<Vec<String>> = OnceLock::new();

unsafe extern "C" {
    /// The C library's pointer to the first argument. The others follow it in memory.
    static program_invocation_name: *mut c_char;
}

/// Returns the command line, and overwrites its secrets in the memory that `ps` shows. It must be
/// called before any other thread is started.
pub fn take_command_line() -> Vec<OsString> {
    let line = Vec::from_iter(std::env::args_os());
    let logins = line.iter().filter_map(|word| {
        let login = &word.as_bytes()[login_in(word.as_bytes())?];
        Some(format!("://{}@", String::from_utf8_lossy(login)))
    });
    let _ = LOGINS.set(logins.collect());
    // SAFETY: the kernel has put the arguments behind each other into writable memory, each with a
    // zero at its end. An argument is only changed once it was found there, and keeps its length.
    // No other thread runs, and nothing else refers to that memory.
    unsafe {
        let mut at = program_invocation_name;
        for word in line.iter().map(|word| word.as_bytes()) {
            if at.is_null() || CStr::from_ptr(at).to_bytes() != word {
                break;
            }
            for secret in [login_in(word), query_in(word)].into_iter().flatten() {
                at.add(secret.start).write_bytes(b'*', secret.len());
            }
            at = at.add(word.len() + 1);
        }
    }
    line
}

/// The message without the logins of the command line, which an error about a wrong argument may
/// quote.
pub fn without_logins(message: &str) -> String {
    let logins = LOGINS.get().into_iter().flatten();
    logins.fold(message.to_owned(), |message, login| message.replace(login, "://***@"))
}

fn after_scheme(word: &[u8]) -> Option<usize> {
    Some(word.windows(3).position(|three| three == b"://")? + 3)
}

/// Where a URL has `USER:PASSWORD`. The user may be a token, and a password that isn't
/// percent-encoded may have any character.
fn login_in(word: &[u8]) -> Option<Range<usize>> {
    let login = after_scheme(word)?..word.iter().rposition(|byte| *byte == b'@')?;
    // A URL without a host, such as that of a file, has no login.
    (!login.is_empty() && word[login.start] != b'/').then_some(login)
}

/// Where an HTTP URL has its query, in which many servers take a token.
fn query_in(word: &[u8]) -> Option<Range<usize>> {
    let host = after_scheme(word)?;
    let before = word[..host].to_ascii_lowercase();
    let query = host + word[host..].iter().position(|byte| *byte == b'?')? + 1;
    (before.ends_with(b"http://") || before.ends_with(b"https://")).then_some(query..word.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_and_queries_are_found() {
        for (word, login, query) in [
            ("--post=https://a:b/c@d@h/job?key=k", "a:b/c@d", "key=k"),
            ("http://token@h", "token", ""),
            ("s3://name/prefix?region=r", "", ""),
            ("file:///backups/a@b", "", ""),
            ("1@h:9092,2@i:9092", "", ""),
            ("a@b://h", "", ""),
        ] {
            let found =
                [login_in, query_in].map(|find| &word[find(word.as_bytes()).unwrap_or(0..0)]);
            assert_eq!(found, [login, query]);
        }
    }
}
