//! Keeps a program with a static C library from loading the host's modules for name lookups.

/// Looks up hosts only in `/etc/hosts` and DNS, which are built into the library.
///
/// `/etc/nsswitch.conf` may name modules such as `myhostname`. They bring the host's own C library
/// into the process, and can crash it. Call this before any thread starts.
pub fn use_built_in_lookups() {
    #[cfg(target_env = "gnu")]
    {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        // SAFETY: the signature is that of <nss.h>, and both strings end with a zero.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
