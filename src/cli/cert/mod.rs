//! The `hutong cert` command: makes a CA and the certificates of nodes and clients, and shows
//! certificates. It talks to no broker.

mod create;
mod files;
mod secrets;
mod show;

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
#[command(
    about = "Make and show certificates for TLS",
    long_about = "Make and show certificates for TLS. All files are PEM. Keys are ECDSA P-256 in \
                  PKCS#8, and only their owner can read them.\n\n\
                  Examples:\n\n  \
                  hutong cert create-ca tls\n  \
                  hutong cert create-node tls --host localhost --host 127.0.0.1\n  \
                  hutong cert create-client tls alice\n  \
                  hutong cert show tls/node.crt"
)]
pub struct CertArgs {
    #[command(subcommand)]
    command: CertCommand,
}

#[derive(Debug, Subcommand)]
enum CertCommand {
    CreateCa(create::CaArgs),
    CreateNode(create::NodeArgs),
    CreateClient(create::ClientArgs),
    CreateSecrets(secrets::SecretsArgs),
    Show(show::ShowArgs),
}

/// Runs one of the certificate commands.
pub fn run(args: &CertArgs) -> anyhow::Result<()> {
    match &args.command {
        CertCommand::CreateCa(args) => create::ca(args),
        CertCommand::CreateNode(args) => create::node(args),
        CertCommand::CreateClient(args) => create::client(args),
        CertCommand::CreateSecrets(args) => secrets::run(args),
        CertCommand::Show(args) => show::run(args),
    }
}
