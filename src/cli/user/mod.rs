//! The `hutong user` command: manages the SCRAM credentials of users over the Kafka protocol.

mod change;
pub mod credentials;
mod show;

use clap::{Args, Subcommand};

use super::silent_nodes::revoking;
use hutong_client::cluster::ConnectArgs;
use hutong_protocol::limits::USER_NAME_BYTES_MAX;
use hutong_protocol::security::names::{USER_PREFIX, is_user_name};

#[derive(Debug, Args)]
#[command(
    about = "Make, show and delete users, and change their passwords",
    long_about = "Make, show and delete users, and change their passwords, here or in any Kafka \
                  cluster.\n\n\
                  With ACLs, showing users needs DESCRIBE on the cluster, and changing them needs \
                  ALTER.\n\n\
                  Examples:\n\n  \
                  hutong user create alice --user admin --ssl-ca tls/ca.crt\n  \
                  hutong user password alice --new-password-file alice.txt\n  \
                  hutong user list"
)]
pub struct UserArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    Create(change::CreateArgs),
    Password(change::PasswordArgs),
    Super(change::SuperArgs),
    List(show::UserListArgs),
    Describe(show::UserDescribeArgs),
    Delete(change::UserDeleteArgs),
}

/// Runs one of the user commands.
pub fn run(args: &UserArgs) -> anyhow::Result<()> {
    let leaves_catalog = matches!(args.command, UserCommand::List(_) | UserCommand::Describe(_));
    let cluster = &mut args.connect.connect_for(!leaves_catalog)?;
    match &args.command {
        UserCommand::Create(args) => change::create(cluster, args),
        UserCommand::Password(args) => revoking(cluster, |cluster| change::password(cluster, args)),
        UserCommand::Super(args) if args.undo => {
            revoking(cluster, |cluster| change::make_super(cluster, args))
        }
        UserCommand::Super(args) => change::make_super(cluster, args),
        UserCommand::List(args) => show::list(cluster, args),
        UserCommand::Describe(args) => show::describe(cluster, args),
        UserCommand::Delete(args) => revoking(cluster, |cluster| change::delete(cluster, args)),
    }
}

/// A user's name, which may be typed as its principal.
pub fn bare(text: &str) -> &str {
    let parts = text.split_at_checked(USER_PREFIX.len());
    parts.filter(|(kind, _)| kind.eq_ignore_ascii_case(USER_PREFIX)).map_or(text, |(_, name)| name)
}

/// Reads the name of a user who can log in.
pub fn name(text: &str) -> Result<String, String> {
    match bare(text) {
        name if is_user_name(name) => Ok(name.to_owned()),
        _ => Err(format!(
            "a name has 1 to {USER_NAME_BYTES_MAX} bytes and no control characters, and is neither \
             * nor ANONYMOUS"
        )),
    }
}
