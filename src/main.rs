//! The `hutong` program: runs one command; what goes wrong becomes one line and an exit code.

use std::process::ExitCode;

fn main() -> ExitCode {
    // The libraries are compiled without this flag, so only this file can tell.
    if cfg!(target_feature = "crt-static") {
        hutong_node::os::static_libc::use_built_in_lookups();
    }
    hutong_node::os::program::set_name(env!("HUTONG_RELEASE"));
    hutong_cli::main()
}
