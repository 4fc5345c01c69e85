//! The `hutong man` command: writes the help of all commands as man pages.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Command};
use clap_mangen::Man;

use super::output::{plural, print};

#[derive(Debug, Args)]
#[command(
    about = "Write a man page for each command",
    long_about = "Write a man page for each command.\n\n\
                  Example:\n\n  \
                  hutong man ~/.local/share/man/man1\n  \
                  man hutong-topic-create"
)]
pub struct ManArgs {
    /// Where the pages go; it is made if it is missing
    dir: PathBuf,
}

/// Writes the pages of `program` and of all commands below it.
pub fn run(args: &ManArgs, program: Command) -> anyhow::Result<()> {
    let mut program = program.disable_help_subcommand(true);
    // Building the command tree gives each command its full name and the options of the commands
    // above it.
    program.build();
    let dir = args.dir.display();
    let pages = std::fs::create_dir_all(&args.dir)
        .and_then(|()| write_pages(&program, &args.dir))
        .with_context(|| format!("can't write man pages to {dir}"))?;
    print(&format!("{} written to {dir}\n", plural(pages, "man page")))
}

fn write_pages(command: &Command, dir: &Path) -> io::Result<usize> {
    let source = concat!("hutong ", env!("CARGO_PKG_VERSION"));
    // The man pages have no date, which would make each build differ. The date is an empty pair of
    // quotes, since the next field would otherwise take its place.
    Man::new(command.clone())
        .date("\"\"")
        .source(source)
        .manual("Hutong Manual")
        .generate_to(dir)?;
    let mut shown = command.get_subcommands().filter(|below| !below.is_hide_set());
    shown.try_fold(1, |pages, below| Ok(pages + write_pages(below, dir)?))
}
