//! The commands `hutong user create`, `password`, `super` and `delete`.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use super::{credentials, name};
use crate::access_settings::AccessSettings;
use crate::acl::count_of;
use crate::output::{plural, print};
use hutong_client::access::Mechanisms;
use hutong_client::cluster::Cluster;
use hutong_client::command_line::UsageError;
use hutong_protocol::security::names::{Mechanism, principal_of};
use hutong_protocol::security::scram::{Hash, ITERATIONS_DEFAULT, ITERATIONS_MAX, ITERATIONS_MIN};
use hutong_protocol::security::secret::Secret;
use hutong_tls::secret_file;

#[derive(Debug, Args)]
struct NewCredentials {
    /// The user's name
    #[arg(value_parser = name)]
    name: String,
    /// The file with the new password; without it, the password is asked for or read from standard
    /// input
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// SCRAM-SHA-256, SCRAM-SHA-512 or both [default: what the user has; both for a new user]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = hash)]
    mechanism: Vec<Hash>,
    /// How often the password is hashed, from 4096 to 16384 [default: what the user has; 8192 for
    /// a new user]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32)
          .range(i64::from(ITERATIONS_MIN)..=i64::from(ITERATIONS_MAX)))]
    iterations: Option<u32>,
}

#[derive(Debug, Args)]
#[command(
    about = "Make a user",
    long_about = "Make a user. Its password is never an argument, because other processes can \
                  read those.\n\n\
                  Examples:\n\n  \
                  hutong user create alice\n  \
                  hutong user create ops --super --new-password-file ops.txt"
)]
pub struct CreateArgs {
    #[command(flatten)]
    new: NewCredentials,
    /// Let the user do everything, whatever the ACLs say
    #[arg(long = "super")]
    is_super: bool,
    /// Succeed and change nothing if there is a user of that name
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(Debug, Args)]
#[command(
    about = "Give a user another password",
    long_about = "Give a user another password. The old one ends for all mechanisms.\n\n\
                  Example:\n\n  hutong user password alice"
)]
pub struct PasswordArgs {
    #[command(flatten)]
    new: NewCredentials,
}

#[derive(Debug, Args)]
#[command(
    about = "Let a user do everything, whatever the ACLs say",
    long_about = "Let a user do everything, whatever the ACLs say. The name may also be that of a \
                  certificate or a token.\n\n\
                  Examples:\n\n  hutong user super CN=ops\n  hutong user super alice --undo"
)]
pub struct SuperArgs {
    /// The user's name
    #[arg(value_parser = name)]
    name: String,
    /// Make it an ordinary user again
    #[arg(long)]
    pub undo: bool,
    /// Do it even to the last super user
    #[arg(long, requires = "undo")]
    force: bool,
}

#[derive(Debug, Args)]
#[command(
    about = "Delete a user",
    long_about = "Delete a user. Its ACLs and quotas stay.\n\n\
                  Example:\n\n  hutong user delete alice"
)]
pub struct UserDeleteArgs {
    /// The user's name
    #[arg(value_parser = name)]
    name: String,
    /// Succeed also if there is no user of that name
    #[arg(long)]
    if_exists: bool,
    /// Do it even to the last super user
    #[arg(long)]
    force: bool,
}

/// Creates a user, unless it exists.
pub fn create(cluster: &mut Cluster, args: &CreateArgs) -> Result<()> {
    let name = &args.new.name;
    if credentials::of(cluster, name)?.is_some() {
        ensure!(args.if_not_exists, "user {name} exists: 'hutong user password' changes it");
        return print(&format!("user {name} is there already\n"));
    }
    if args.is_super {
        // The cluster is asked first whether it would accept the super user, so that a refusal
        // leaves no ordinary user behind.
        settings_for_super(cluster, name)?
            .validate_super(cluster, &principal_of(name))
            .with_context(|| format!("can't create super user {name}"))?;
    }
    let made = args.new.store(cluster, &Mechanisms::new());
    let made = made.with_context(|| format!("can't create user {name}"))?;
    print(&format!("user {name} created with {made}\n"))?;
    if args.is_super {
        make_super(cluster, &SuperArgs { name: name.clone(), undo: false, force: false })?;
    }
    Ok(())
}

/// Changes the password of a user that exists.
pub fn password(cluster: &mut Cluster, args: &PasswordArgs) -> Result<()> {
    let name = &args.new.name;
    let Some(before) = credentials::of(cluster, name)? else {
        bail!("there is no user {name}: 'hutong user create' makes one");
    };
    let made = args.new.store(cluster, &before);
    let made = made.with_context(|| format!("can't change the password of user {name}"))?;
    print(&format!("user {name} has a new password for {made}\n"))
}

/// Adds a user to the super users, or takes it out.
pub fn make_super(cluster: &mut Cluster, args: &SuperArgs) -> Result<()> {
    let name = &args.name;
    let principal = principal_of(&args.name);
    let settings = settings_for_super(cluster, name)?;
    if args.undo && !args.force && !settings.is_super_of_node(&principal) {
        check_not_last(&settings, name)?;
    }
    settings.set_super(cluster, &principal, !args.undo).context("can't change the super users")?;
    ensure!(
        !args.undo || !settings.is_super_of_node(&principal),
        "user {name} stays a super user: take it out of --super-users on each node"
    );
    print(&format!("user {name} is {} super user\n", if args.undo { "no" } else { "a" }))
}

/// Deletes all credentials of a user.
pub fn delete(cluster: &mut Cluster, args: &UserDeleteArgs) -> Result<()> {
    let name = &args.name;
    let Some(before) = credentials::of(cluster, name)? else {
        ensure!(args.if_exists, "there is no user {name}: 'hutong user list' shows all");
        return print(&format!("there is no user {name}\n"));
    };
    if !args.force {
        // A login that may change users may lack the right to read the list of super users. The
        // check that this user isn't the last super user is then skipped.
        check_not_last(&AccessSettings::read(cluster).unwrap_or_default(), name)?;
    }
    let note = match count_of(cluster, &principal_of(name)) {
        Ok(count @ 1..) => {
            format!("; its name keeps {}, until 'hutong acl remove'", plural(count, "ACL"))
        }
        _ => String::new(),
    };
    credentials::replace(cluster, name, &before, &Mechanisms::new(), &Secret::default())
        .with_context(|| format!("can't delete user {name}"))?;
    print(&format!("user {name} deleted{note}\n"))
}

/// Fails if a user is the last super user. Without any super user, it may take a restart to manage
/// the cluster again.
fn check_not_last(settings: &AccessSettings, name: &str) -> Result<()> {
    ensure!(
        !settings.is_last_super(&principal_of(name)),
        "{name} is the last super user: make another with 'hutong user super', or give --force"
    );
    Ok(())
}

fn settings_for_super(cluster: &mut Cluster, name: &str) -> Result<AccessSettings> {
    // In the list of super users, a name with a semicolon or a trailing space would stand for other
    // users.
    if name.contains(';') || name.trim_end() != name {
        bail!(UsageError("a super user's name can't have a semicolon or end in a space".into()));
    }
    let settings = AccessSettings::read(cluster)?;
    settings.check_changeable()?;
    Ok(settings)
}

impl NewCredentials {
    /// Gets the password, and replaces the credentials. Returns the names of their mechanisms.
    fn store(&self, cluster: &mut Cluster, before: &Mechanisms) -> Result<String> {
        let password = self.password().map_err(UsageError)?;
        let is_wanted = |hash: &Hash| match self.mechanism.is_empty() {
            true => before.is_empty() || before.contains_key(hash),
            false => self.mechanism.contains(hash),
        };
        let with_iterations = |hash| {
            (hash, self.iterations.or(before.get(&hash).copied()).unwrap_or(ITERATIONS_DEFAULT))
        };
        let after = Hash::ALL.into_iter().filter(is_wanted).map(with_iterations).collect();
        credentials::replace(cluster, &self.name, before, &after, &password)?;
        if !password.expose().is_ascii() {
            let warning = "the password isn't ASCII, so some clients may encode it differently";
            let _ = writeln!(std::io::stderr(), "hutong: {warning}");
        }
        if let Some(space) = secret_file::stray_space(&password) {
            let _ = writeln!(std::io::stderr(), "hutong: the password {space}");
        }
        let names: Vec<_> = after.keys().map(|hash| Mechanism::Scram(*hash).name()).collect();
        Ok(names.join(" and "))
    }

    fn password(&self) -> Result<Secret, String> {
        if let Some(file) = self.new_password_file.as_ref().filter(|file| file.as_os_str() != "-") {
            return secret_file::read_password(file);
        }
        if !std::io::stdin().is_terminal() {
            return secret_file::password_from(std::io::stdin(), "standard input");
        }
        let ask = |prompt: &str| {
            let typed = rpassword::prompt_password(prompt).map(Secret::new);
            typed.map_err(|why| format!("can't ask for it ({why}): give --new-password-file"))
        };
        match ask(&format!("New password of {}: ", self.name))? {
            typed if typed.expose().is_empty() => Err("the password is empty".into()),
            typed if typed != ask("The same again: ")? => Err("the two passwords differ".into()),
            typed => Ok(typed),
        }
    }
}

fn hash(text: &str) -> Result<Hash, &'static str> {
    match Mechanism::from_name(text.trim()) {
        Some(Mechanism::Scram(hash)) => Ok(hash),
        _ => Err("name SCRAM-SHA-256 or SCRAM-SHA-512; in Hutong, PLAIN works with either"),
    }
}
