//! The binary. It sets up the allocator, and all else is in the library.

use std::process::ExitCode;

fn main() -> ExitCode {
    // Each TLS record has a block of its own, which would be paged in again for each write.
    hutong_node::os::host::keep_large_blocks();
    hutong_load::main()
}
