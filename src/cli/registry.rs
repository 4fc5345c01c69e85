//! The options that name a schema registry, and the login there.
//!
//! A registry is often run by others than the brokers. So it only gets the brokers' login if the
//! user says so, and the login of a file only goes to the registry that this file names.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use clap::Args;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::http::Method;

use hutong_client::cluster::{Cluster, ConnectArgs};
use hutong_client::command_line::UsageError;
use hutong_client::login::{RegistryLogin, RegistryProperties};
use hutong_client::registry::{Failure, Http, Registry, read_answer};
use hutong_node::config::SchemaRegistry;
use hutong_protocol::security::secret::Secret;
use hutong_tls::client::ClientSettings;
use hutong_tls::pem::Pem;
use hutong_tls::secret_file::read_password;

const HEADING: &str = "Schema registry";
const URL_VARIABLE: &str = "HUTONG_REGISTRY_URL";
pub const PASSWORD_VARIABLE: &str = "HUTONG_REGISTRY_PASSWORD";
/// Where `hutong serve --dev` has its registry.
const DEV_URL: &str = "http://127.0.0.1:8081";

// This is no doc comment, because clap would show it instead of the command's own description.
#[derive(Debug, Args)]
pub struct RegistryArgs {
    /// The schema registry, such as https://USER@HOST:8081 [default: HUTONG_REGISTRY_URL,
    /// schema.registry.url in the file of --command-config, or that of a broker with --dev]
    // clap doesn't parse the URL, since its error would quote the password.
    #[arg(long, global = true, help_heading = HEADING, value_name = "URL")]
    registry: Option<String>,
    /// The file with the password of the user in that URL; without it, the password is
    /// HUTONG_REGISTRY_PASSWORD
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    registry_password_file: Option<PathBuf>,
    /// Send the registry the login for the brokers, and use their CA and client certificate
    #[arg(long, global = true, help_heading = HEADING, conflicts_with = "registry_password_file")]
    registry_same_login: bool,
    /// Trust the CAs in this PEM file for the registry, and not those of the system
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    registry_ca: Option<PathBuf>,
    /// Show the registry the client certificate in this PEM file
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    registry_certificate: Option<PathBuf>,
    /// The private key of that certificate, unless its file has the key as well
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    #[arg(requires = "registry_certificate")]
    registry_key: Option<PathBuf>,
}

/// A registry that has answered.
pub struct Remote {
    http: Http,
    timeout: Duration,
}

impl RegistryArgs {
    /// Refuses `--registry` for a command that lacks `option`, and so wouldn't use it.
    pub fn refuse_without(&self, option: &str) -> Result<(), UsageError> {
        match self.registry {
            Some(_) => Err(UsageError(format!("--registry has no effect without {option}"))),
            None => Ok(()),
        }
    }

    /// Finds the registry, and checks that it answers. `cluster` is the command's connection to the
    /// brokers, if it has one.
    pub fn open(&self, connect: &ConnectArgs, cluster: Option<&mut Cluster>) -> Result<Remote> {
        let usage = |error: Error| UsageError(format!("{error:#}"));
        let mut file = connect.login_args().registry_properties()?;
        let Some(named) = self.named(&mut file).map_err(usage)? else {
            return of_dev_broker(connect, cluster);
        };
        let http = self.http(&named, file, connect, cluster.as_deref()).map_err(usage)?;
        let remote = Remote { http, timeout: connect.timeout() };
        remote.greet().map(|()| remote)
    }

    /// The registry that the option, the variable or the file names. If that isn't the file's
    /// registry, `file` is emptied.
    fn named(&self, file: &mut RegistryProperties) -> Result<Option<SchemaRegistry>> {
        // The URL isn't quoted, because it may have a password in it.
        let parse = |origin: &str, text: Option<&str>| {
            let wrong = || format!("{origin} can't be read: write one URL like http://HOST:8081");
            text.map(|text| SchemaRegistry::new(text).with_context(wrong)).transpose()
        };
        let of_file = parse("schema.registry.url", file.url.as_deref())?;
        let variable = std::env::var(URL_VARIABLE).ok().filter(|text| !text.is_empty());
        let given = match &self.registry {
            Some(text) => parse("--registry", Some(text))?,
            None => parse(URL_VARIABLE, variable.as_deref())?,
        };
        if let Some((given, of_file)) = given.as_ref().zip(of_file.as_ref())
            && given.url != of_file.url
        {
            ensure!(
                self.registry.is_some(),
                "{URL_VARIABLE} names {}, but schema.registry.url names {}: choose with --registry",
                given.url,
                of_file.url
            );
            *file = RegistryProperties::default();
        }
        let named = given.or(of_file);
        ensure!(
            named.is_some() || !self.registry_same_login,
            "--registry-same-login needs --registry, which says who gets the login"
        );
        Ok(named)
    }

    fn http(
        &self,
        named: &SchemaRegistry,
        file: RegistryProperties,
        connect: &ConnectArgs,
        cluster: Option<&Cluster>,
    ) -> Result<Http> {
        let basic = self.basic_login(named)?;
        let mut tls = file.tls;
        let mut http = Http::new(&named.url, basic.as_ref(), named.is_loopback);
        let has_tls = named.url.to_ascii_lowercase().starts_with("https:");
        ensure!(
            basic.is_none() || !self.registry_same_login,
            "the registry's URL has a user: leave it or --registry-same-login out"
        );
        match if self.registry_same_login { RegistryLogin::OfCluster } else { file.login } {
            _ if basic.is_some() => {}
            RegistryLogin::InUrl => {}
            RegistryLogin::Own(login) => http = http.with_login(login),
            RegistryLogin::OfCluster => {
                ensure!(
                    has_tls || named.is_loopback,
                    "the brokers' login would go to {} unencrypted: use https, or give the \
                     registry a login of its own",
                    named.url
                );
                let login = match cluster {
                    Some(cluster) => cluster.login().clone(),
                    None => connect.login_args().login()?,
                };
                let ClientSettings { ca, identity, .. } = login.tls_settings().clone();
                (tls.ca, tls.identity) = (tls.ca.or(ca), tls.identity.or(identity));
                http = http.with_login(login);
            }
        }
        if let Some(ca) = &self.registry_ca {
            tls.ca = Some(Pem::read(ca)?);
        }
        if let Some(chain) = &self.registry_certificate {
            let key = self.registry_key.as_ref().unwrap_or(chain);
            tls.identity = Some((Pem::read(chain)?, Pem::read(key)?));
        }
        ensure!(
            has_tls || (self.registry_ca.is_none() && self.registry_certificate.is_none()),
            "{} has no TLS, so it needs no CA and no certificate: write https",
            named.url
        );
        if has_tls { http.with_tls(&tls) } else { Ok(http) }
    }

    /// `USER:PASSWORD`, if the URL has a user.
    fn basic_login(&self, named: &SchemaRegistry) -> Result<Option<Secret>> {
        let user = named.login.as_ref().filter(|login| !login.expose().contains(&b':'));
        let Some(user) = user else {
            ensure!(
                self.registry_password_file.is_none(),
                "--registry-password-file needs a URL with a user and without a password, like \
                 https://USER@HOST:8081"
            );
            return Ok(named.login.clone());
        };
        let password = match &self.registry_password_file {
            Some(file) => read_password(file).map_err(Error::msg)?,
            None => {
                let value = std::env::var_os(PASSWORD_VARIABLE).filter(|value| !value.is_empty());
                let value = value.with_context(|| {
                    format!(
                        "the registry's user has no password: give --registry-password-file or \
                         {PASSWORD_VARIABLE}"
                    )
                })?;
                Secret::new(value.into_encoded_bytes())
            }
        };
        Ok(Some(Secret::new([user.expose(), b":", password.expose()].concat())))
    }
}

/// The registry of a broker on this host. Its port may as well be that of another broker or
/// program, whose ids would name other schemas. So it must say that it belongs to this cluster.
fn of_dev_broker(connect: &ConnectArgs, cluster: Option<&mut Cluster>) -> Result<Remote> {
    const CURE: &str = "name the schema registry with --registry";
    let is_local = |host: &str| {
        host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    };
    if !connect.bootstrap().iter().all(|broker| is_local(&broker.host)) {
        bail!(UsageError(format!("the brokers aren't on this host: {CURE}")));
    }
    let start = || format!("{CURE}, or start a broker with 'hutong serve --dev'");
    let metadata = match cluster {
        Some(cluster) => cluster.metadata(Some(&[])),
        None => connect.connect().and_then(|mut cluster| cluster.metadata(Some(&[]))),
    };
    let cluster_id = metadata.with_context(start)?.cluster_id;
    let remote = Remote { http: Http::new(DEV_URL, None, true), timeout: connect.timeout() };
    let owner = match remote.registry().get::<Value>("/v1/metadata/id") {
        Err(Failure::Unreachable(why)) => bail!("{why}; {}", start()),
        answer => answer.unwrap_or_default(),
    };
    let owner = owner["scope"]["clusters"]["kafka-cluster"].as_str();
    ensure!(
        owner.is_some() && owner == cluster_id.as_deref(),
        "the server at {DEV_URL} doesn't say that it belongs to this cluster: {CURE}"
    );
    Ok(remote)
}

impl Remote {
    /// The registry, to read from.
    pub fn registry(&self) -> Registry<'_> {
        Registry::new(&self.http, self.timeout)
    }

    /// Sends a request that isn't a GET, and reads its answer.
    pub fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, Failure> {
        read_answer(self.http.send(method, path, body, Instant::now() + self.timeout))
    }

    /// Finds a wrong URL, CA or login before the command has done anything.
    fn greet(&self) -> Result<()> {
        let url = self.http.url();
        match self.registry().get::<Vec<String>>("/schemas/types") {
            Err(Failure::Unreachable(why)) if why.contains("UnknownIssuer") => {
                Err(anyhow!("{why}; name the registry's CA with --registry-ca"))
            }
            Err(Failure::Unreachable(why)) if why.contains("CertificateRequired") => {
                Err(anyhow!("{why}; give a client certificate with --registry-certificate"))
            }
            Err(Failure::Unreachable(why)) => Err(anyhow!("{why}; check its URL")),
            Err(failure @ Failure::Refused { status: 401, .. }) => Err(anyhow!(
                "the registry at {url} takes no request with this login: {failure}; put a user \
                 into its URL, or send it the brokers' login with --registry-same-login"
            )),
            Err(failure @ Failure::Unusable(_)) => Err(anyhow!("{url}: {failure}")),
            // Old registries lack this path, and a login may lack the right for it.
            Ok(_) | Err(Failure::Refused { .. }) => Ok(()),
        }
    }
}
