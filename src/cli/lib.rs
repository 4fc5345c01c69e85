//! The command line. Each command has its own file or directory.
//!
//! Commands are tools, so they may do blocking I/O of their own. Only `serve` starts the broker. A
//! command returns an error, and only `main` in this file turns it into a line on standard error
//! and an exit code. The code is 2 if the command was used wrongly, and 1 if it was used correctly
//! but failed.
//!
//! - `serve`: `hutong serve` starts a node
//! - `produce/`: `hutong produce`: a thread reads the input, and the main thread sends it
//!   idempotently
//! - `consume/`: `hutong consume`: a thread for each leader fetches and prints, and the main thread
//!   is the group's member
//! - `escapes`: the escapes in the formats and separators of `produce` and `consume`
//! - `limits`: the limits of `produce` and `consume`
//! - `retry`: how long `produce` and `consume` keep trying
//! - `topic/`, `group/`, `transaction/`: these commands are ordinary Kafka clients, and work with
//!   any Kafka cluster
//! - `schema/`: `hutong schema` is a client of any schema registry
//! - `registry`: the options that name a schema registry, and the login there
//! - `client`: `hutong client` shows who is connected
//! - `settings`: the settings of topics, groups and the cluster, as users type and see them
//! - `confirm`: says which records a change would delete, and asks for a confirmation
//! - `user/`, `acl/`, `quota`, `access_settings`: `hutong user`, `acl` and `quota` are ordinary
//!   Kafka clients, too
//! - `silent_nodes`: names the nodes that may not know that a right was taken away
//! - `apply/`: `hutong apply` brings topics, settings, users, ACLs and quotas to what a file says,
//!   and `hutong export` writes such a file
//! - `cert/`: `hutong cert` makes and shows certificates
//! - `cluster/`: `hutong cluster` shows and changes the nodes and groups of a cluster
//! - `top/`: `hutong top` shows what a broker's metrics endpoint reports
//! - `doctor/`: `hutong doctor` checks the host, and changes nothing
//! - `journal/`: `hutong journal` checks the files of a stopped node, and changes nothing
//! - `backup`: `hutong backup` copies the data of a running node
//! - `bucket`: `hutong bucket` shows which clusters and backups need the objects in a bucket
//! - `stored`: the options that name a backup to read
//! - `mirror/`: `hutong mirror` copies topics from another cluster, and `hutong topic restore` from
//!   a backup
//! - `patterns`: patterns for the names of topics
//! - `man`: man pages
//! - `nearest`: the topic or group that a misspelt name may stand for
//! - `hints`: better tips about an unknown option or command
//! - `input_file`: a file to read, or `-` for standard input
//! - `secrets`: hides the passwords in the URLs of the command line
//! - `progress`: shows the progress of long work on a terminal
//! - `output`: aligned columns, and readable sizes and times

mod access_settings;
mod acl;
mod apply;
mod backup;
mod bucket;
mod cert;
mod client;
mod cluster;
mod confirm;
mod consume;
mod doctor;
mod escapes;
mod group;
mod hints;
mod input_file;
mod journal;
pub mod limits;
mod man;
mod mirror;
mod moves;
mod nearest;
mod output;
mod patterns;
mod produce;
mod progress;
mod quota;
mod registry;
mod retry;
mod schema;
mod secrets;
mod serve;
mod settings;
mod silent_nodes;
mod stored;
mod top;
mod topic;
mod transaction;
mod user;

use std::io::Write;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use hutong_client::command_line::{UsageError, bootstrap, sentence};
use hutong_node::config::{ConfigError, ServeArgs};
use hutong_node::os::{logging, program};
use hutong_protocol::model::text::printable;
use output::{StdoutClosed, print};

/// The command did its work and found a problem, which it has already printed.
#[derive(Debug, thiserror::Error)]
#[error("something bad was found")]
struct FoundBad;

#[derive(Debug, Parser)]
#[command(
    name = "hutong",
    version = program::name(),
    about = "A message broker for Linux that speaks Kafka",
    long_about = "A message broker for Linux: one shard per core, durable on a majority, and it \
                  speaks Kafka, so every Kafka client and tool works with it.\n\n\
                  Find out what this host can do, start a broker, and in another terminal send a \
                  record through it:\n\n  \
                  hutong doctor\n  \
                  hutong serve\n  \
                  echo hello | hutong produce orders\n  \
                  hutong consume orders --until-end",
    after_long_help = "HUTONG_BOOTSTRAP=HOST:PORT in the environment stands for --bootstrap. \
                       HUTONG_USER, HUTONG_PASSWORD and HUTONG_SSL_CA hold a login, or \
                       HUTONG_COMMAND_CONFIG stands for --command-config.\n\n\
                       Exit codes: 0 done, 1 failed, 2 asked wrongly."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

// Each command and subcommand has its help text at its struct of arguments. The variants have no
// doc comments, because clap would use those instead.
#[derive(Debug, Subcommand)]
enum Command {
    Serve(Box<ServeArgs>),
    Produce(Box<produce::ProduceArgs>),
    Consume(Box<consume::ConsumeArgs>),
    Topic(topic::TopicArgs),
    Group(group::GroupArgs),
    Transaction(transaction::TransactionArgs),
    Schema(schema::SchemaArgs),
    Client(client::ClientArgs),
    Cluster(cluster::ClusterArgs),
    User(user::UserArgs),
    Acl(acl::AclArgs),
    Quota(quota::QuotaArgs),
    Apply(apply::ApplyArgs),
    Export(apply::ExportArgs),
    Cert(cert::CertArgs),
    Backup(backup::BackupArgs),
    Bucket(bucket::BucketArgs),
    Mirror(mirror::MirrorArgs),
    Top(top::TopArgs),
    Journal(journal::JournalArgs),
    Doctor(doctor::DoctorArgs),
    Completions(CompletionsArgs),
    Man(man::ManArgs),
}

#[derive(Debug, Args)]
#[command(
    about = "Print a completion script for a shell",
    long_about = "Print a completion script for a shell.\n\n\
                  For bash, until you log out:\n\n  \
                  source <(hutong completions bash)\n\n\
                  For fish, from now on:\n\n  \
                  hutong completions fish > ~/.config/fish/completions/hutong.fish"
)]
struct CompletionsArgs {
    /// The shell that shall complete
    shell: Shell,
}

/// All commands with their options and their help.
pub fn command() -> clap::Command {
    <Cli as clap::CommandFactory>::command()
}

/// Runs the command that the arguments of this process name.
pub fn main() -> ExitCode {
    if std::env::args_os().eq([consume::guard::NAME]) {
        return consume::guard::run();
    }
    if std::env::args_os().next().is_some_and(|name| name == mirror::restore::node::NAME) {
        return mirror::restore::node::run();
    }
    let line = secrets::take_command_line();
    let cli: Cli = match bootstrap::parse(&line) {
        Ok(cli) => cli,
        Err(error) => return answer_parse_error(&hints::improve(error, command, &line)),
    };
    let code = match run(cli.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Two errors get no message: a closed standard output, as after `| head`, and
            // `FoundBad`, whose findings the command has already printed.
            let told = error.is::<StdoutClosed>() || error.is::<FoundBad>();
            if !told {
                complain(&format!("{error:#}"));
            }
            exit_code(&error)
        }
    };
    logging::flush();
    code
}

fn run(command: Command) -> anyhow::Result<()> {
    // These commands write a node's files. The others keep the umask, which a worker's commands
    // inherit.
    if matches!(
        command,
        Command::Serve(_) | Command::Cluster(_) | Command::Backup(_) | Command::Bucket(_)
    ) {
        hutong_node::data_dir::private::close_new_files();
    }
    match command {
        Command::Serve(args) => serve::run(*args),
        Command::Produce(args) => produce::run(*args),
        Command::Consume(args) => consume::run(&args),
        Command::Mirror(args) => mirror::run(&args),
        Command::Topic(args) => topic::run(args),
        Command::Group(args) => group::run(args),
        Command::Transaction(args) => transaction::run(&args),
        Command::Schema(args) => schema::run(&args),
        Command::Client(args) => client::run(&args),
        Command::Cluster(args) => cluster::run(&args),
        Command::User(args) => user::run(&args),
        Command::Acl(args) => acl::run(&args),
        Command::Quota(args) => quota::run(&args),
        Command::Apply(args) => apply::run(&args),
        Command::Export(args) => apply::export(&args),
        Command::Cert(args) => cert::run(&args),
        Command::Backup(args) => backup::run(&args),
        Command::Bucket(args) => bucket::run(&args),
        Command::Top(args) => top::run(&args),
        Command::Journal(args) => journal::run(&args),
        Command::Doctor(args) => doctor::run(&args),
        Command::Completions(args) => completions(args.shell),
        Command::Man(args) => man::run(&args, bootstrap::command::<Cli>()),
    }
}

fn completions(shell: Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut bootstrap::command::<Cli>(), "hutong", &mut script);
    print(&String::from_utf8_lossy(&script))
}

fn exit_code(error: &anyhow::Error) -> ExitCode {
    let is_lasting = |wrong: &ConfigError| matches!(wrong, ConfigError::Invalid(_));
    if error.is::<StdoutClosed>() {
        ExitCode::SUCCESS
    } else if error
        .chain()
        .any(|cause| cause.is::<UsageError>() || cause.downcast_ref().is_some_and(is_lasting))
    {
        ExitCode::from(2)
    } else {
        ExitCode::FAILURE
    }
}

/// Prints a warning or an error on standard error. It is always one line, whatever the message
/// holds, because scripts read standard error by lines.
fn complain(message: &str) {
    let message = secrets::without_logins(message);
    let line = printable(&message.split_whitespace().collect::<Vec<_>>().join(" "));
    // The suffix "(os error N)" is removed, since the error's text already says the same.
    let line = line.split(" (os error ").enumerate().map(|(at, part)| match at {
        0 => part,
        _ => part.split_once(')').map_or(part, |(_, rest)| rest),
    });
    let line: String = line.collect();
    progress::clear();
    logging::say(&format!("hutong: {line}"));
}

/// Prints the result of a command line that clap didn't parse into a command. That is the text of
/// `--help` or `--version`, or a usage error, which becomes one sentence.
fn answer_parse_error(error: &clap::Error) -> ExitCode {
    use clap::error::ErrorKind::{
        DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand, DisplayVersion,
    };
    match error.kind() {
        DisplayHelp | DisplayVersion => {
            let _ = print(&error.render().to_string());
            ExitCode::SUCCESS
        }
        DisplayHelpOnMissingArgumentOrSubcommand => {
            let _ = write!(std::io::stderr(), "{}", error.render());
            ExitCode::from(2)
        }
        _ => {
            complain(&sentence(&secrets::without_logins(&error.render().to_string())));
            ExitCode::from(2)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        bootstrap::command::<Cli>().debug_assert();
    }

    #[test]
    fn the_cluster_is_named_alike_in_all_commands() {
        for command in [["topic", "list"], ["group", "list"], ["cluster", "status"]] {
            for name in ["--bootstrap", "--bootstrap-server", "--brokers", "--broker"] {
                let line = ["hutong", command[0], command[1], name, "a:1,b:2"];
                assert!(bootstrap::parse::<Cli>(line).is_ok(), "{line:?}");
            }
        }
    }

    #[test]
    fn each_command_says_what_it_does() {
        let cli = bootstrap::command::<Cli>();
        let about = |command: &clap::Command| command.get_about().map(ToString::to_string);
        let told: BTreeSet<_> = cli.get_subcommands().map(about).collect();
        assert_eq!(told.len(), cli.get_subcommands().count(), "no two say the same: {told:?}");
        let mut all = vec![&cli];
        while let Some(command) = all.pop() {
            assert!(
                about(command).is_some_and(|text| !text.contains('\n')),
                "{}",
                command.get_name()
            );
            all.extend(command.get_subcommands());
        }
    }

    #[test]
    fn claps_error_becomes_a_sentence() {
        let error = Cli::try_parse_from(["hutong", "topic", "create"]).unwrap_err();
        assert_eq!(
            sentence(&error.render().to_string()),
            "the following required arguments were not provided: <NAME> (--help tells more)"
        );
    }

    #[test]
    fn usage_errors_are_found_below_their_context() {
        let error = anyhow::Error::new(UsageError("no".into())).context("while reading");
        assert_eq!(format!("{:?}", exit_code(&error)), format!("{:?}", ExitCode::from(2)));
    }
}
