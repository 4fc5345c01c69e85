//! The options and environment variables of a login.
//!
//! A command-line option wins over the file of properties. clap doesn't read the environment
//! variables, because it would let `HUTONG_USER` replace the user of a file that the command names.

use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::PathBuf;

use anyhow::{Context, Error, Result};
use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};

use super::settings::{self, LoginSettings, SaslSettings};
use super::{Login, PropertiesFile, RegistryProperties, file, usage};
use crate::command_line::UsageError;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::names::Mechanism;
use hutong_protocol::security::secret::Secret;
use hutong_tls::pem::Pem;
use hutong_tls::secret_file;

const HEADING: &str = "Login";

// The options of a login. This is no doc comment, because clap would show it instead of the
// command's own description.
#[derive(Clone, Debug, Default, Args)]
pub struct LoginArgs {
    /// Kafka's client properties, with bootstrap.servers, security.protocol, sasl.* and ssl.*
    /// [env: HUTONG_COMMAND_CONFIG]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE",
          value_parser = PathBufValueParser::new().map(PropertiesFile::read))]
    command_config: Option<PropertiesFile>,
    /// Log in as this user [env: HUTONG_USER]
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME")]
    user: Option<String>,
    /// The file with that user's password; without it, the password is HUTONG_PASSWORD, is in the
    /// file HUTONG_PASSWORD_FILE, or is asked for
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER [default: SCRAM-SHA-256]
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME",
          value_parser = settings::mechanism)]
    sasl_mechanism: Option<Mechanism>,
    /// Use TLS; without --ssl-ca, trust the CAs of the system
    #[arg(long, global = true, help_heading = HEADING)]
    ssl: bool,
    /// Use TLS, and trust the CAs in this PEM file [env: HUTONG_SSL_CA]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    ssl_ca: Option<PathBuf>,
    /// Use TLS, and show the client certificate in this PEM file
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    ssl_certificate: Option<PathBuf>,
    /// The private key of that certificate, unless its file has the key as well
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    ssl_key: Option<PathBuf>,
}

impl LoginArgs {
    /// Reads the files and variables of the login. On a terminal, it asks for a missing password.
    ///
    /// # Errors
    /// Which option, property or file is wrong or missing.
    pub fn login(&self) -> Result<Login, UsageError> {
        let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        let mut settings = self.settings(variable).map_err(usage)?;
        if let Some(sasl) = &mut settings.sasl {
            ask_for_password(sasl).map_err(usage)?;
        }
        settings.into_login().map_err(usage)
    }

    /// What the file of client properties says about a schema registry, if there is such a file.
    ///
    /// # Errors
    /// Which property or file is wrong.
    pub fn registry_properties(&self) -> Result<RegistryProperties, UsageError> {
        let file = self.command_config.clone().or_else(PropertiesFile::of_variable);
        Ok(file.map(|file| file.registry()).transpose().map_err(usage)?.unwrap_or_default())
    }

    /// Puts options, properties and variables together.
    pub(super) fn settings(
        &self,
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<LoginSettings> {
        let mut args = self.clone();
        let of_variable = || variable(file::VARIABLE).map(|path| PropertiesFile::read(path.into()));
        let mut settings = match args.command_config.take().or_else(of_variable) {
            Some(file) => file.settings()?,
            None => {
                let user = variable("HUTONG_USER").map(|name| name.to_string_lossy().into_owned());
                args.user = args.user.or(user);
                args.ssl_ca = args.ssl_ca.or(variable("HUTONG_SSL_CA").map(Into::into));
                LoginSettings::default()
            }
        };
        args.add_tls(&mut settings)?;
        args.add_sasl(&mut settings)?;
        if let Some(sasl) = settings.sasl.as_mut().filter(|sasl| sasl.password.is_none()) {
            if let Some(password) = variable("HUTONG_PASSWORD") {
                sasl.password = Some(Secret::new(password.into_encoded_bytes()));
            } else if let Some(file) = variable("HUTONG_PASSWORD_FILE") {
                let read = secret_file::read_password(file.as_ref()).map_err(Error::msg);
                sasl.password = Some(read.context("HUTONG_PASSWORD_FILE")?);
            }
        }
        Ok(settings)
    }

    fn add_tls(&self, settings: &mut LoginSettings) -> Result<()> {
        if self.ssl {
            settings.tls.get_or_insert_default();
        }
        if let Some(ca) = &self.ssl_ca {
            settings.tls.get_or_insert_default().ca = Some(Pem::read(ca)?);
        }
        if let Some(key) = self.ssl_key.as_ref().or(self.ssl_certificate.as_ref()) {
            let chain = self.ssl_certificate.as_ref();
            let chain = Pem::read(chain.context("--ssl-key needs --ssl-certificate")?)?;
            settings.tls.get_or_insert_default().identity = Some((chain, Pem::read(key)?));
        }
        Ok(())
    }

    fn add_sasl(&self, settings: &mut LoginSettings) -> Result<()> {
        if self.user.is_some() {
            let sasl = settings.sasl.get_or_insert_default();
            // If `--user` names another user than the properties file, the file's password or token
            // must not be used.
            sasl.password.take_if(|_| sasl.user.is_some() && sasl.user != self.user);
            sasl.mechanism.take_if(|mechanism| *mechanism == Mechanism::OauthBearer);
            sasl.user.clone_from(&self.user);
        }
        if let Some(file) = &self.password_file {
            let password = secret_file::read_password(file).map_err(Error::msg)?;
            settings.sasl.get_or_insert_default().password = Some(password);
        }
        if self.sasl_mechanism.is_some() {
            settings.sasl.get_or_insert_default().mechanism = self.sasl_mechanism;
        }
        Ok(())
    }
}

fn ask_for_password(sasl: &mut SaslSettings) -> Result<()> {
    let is_needed = sasl.password.is_none() && sasl.mechanism != Some(Mechanism::OauthBearer);
    if is_needed
        && std::io::stdin().is_terminal()
        && let Some(user) = &sasl.user
    {
        let typed = rpassword::prompt_password(format!("Password of {}: ", printable(user)));
        sasl.password = Some(Secret::new(typed.context("can't ask for the password")?));
    }
    Ok(())
}
