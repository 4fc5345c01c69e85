//! Parses the address of a bucket, and its options. An error message never repeats the text, since
//! someone may have put a secret into it.

use std::fmt;
use std::path::{Path, PathBuf};

use url::{Url, form_urlencoded};

const FORMS: &str = "write the bucket as s3://NAME/PREFIX, gs://NAME/PREFIX, \
                     az://CONTAINER/PREFIX or file:///DIRECTORY";

/// `--bucket-endpoint`, `--bucket-region`, `--bucket-ca` and `--bucket-credentials`, as the
/// operator wrote them.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub ca: Option<PathBuf>,
    pub credentials: Option<String>,
}

/// The validated address of a bucket, with its options. It contains no secret.
#[derive(Clone, Debug)]
pub struct Address(pub(crate) Location);

/// Tells a bucket in a local directory from one in a cloud's object store.
#[derive(Clone, Debug)]
pub enum Location {
    Directory(PathBuf),
    Cloud(Remote),
}

#[derive(Clone, Debug)]
pub struct Remote {
    pub provider: Provider,
    pub name: String,
    /// The prefix of all object names in the bucket. It is empty, or ends with a slash.
    pub prefix: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub ca: Option<PathBuf>,
    pub source: CredentialSource,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Provider {
    S3,
    Google,
    Azure,
}

/// The single source from which the credentials for a bucket are taken.
#[derive(Clone, Debug, PartialEq)]
pub enum CredentialSource {
    Env,
    File(PathBuf),
    WebIdentity,
    Container,
    Instance,
}

impl Address {
    /// Parses and validates a bucket's address, without any I/O. A query such as
    /// `?endpoint=..&region=..&ca=..&credentials=..` at its end overrides the options, and an empty
    /// value there unsets an option. A directory has no options.
    ///
    /// # Errors
    /// If the address or an option is malformed. The message says what to write instead.
    pub fn parse(text: &str, options: &Options) -> Result<Address, String> {
        let (scheme, rest) = text.trim().split_once("://").ok_or(FORMS)?;
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let options = options.with_query(query)?;
        let provider = match scheme.to_ascii_lowercase().as_str() {
            "s3" => Provider::S3,
            "gs" => Provider::Google,
            "az" => Provider::Azure,
            "file" if path.starts_with('/') => {
                return Ok(Address(Location::Directory(Path::new(path).components().collect())));
            }
            _ => return Err(FORMS.into()),
        };
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        if !is_word(name) {
            return Err("a bucket's name has letters, digits, '-', '_' and '.': a host belongs \
                        in --bucket-endpoint, and --bucket-credentials says where keys are"
                .into());
        }
        let prefix = match prefix.trim_matches('/') {
            "" => String::new(),
            prefix => check_name(prefix).map(|()| format!("{prefix}/"))?,
        };
        Ok(Address(Location::Cloud(Remote {
            provider,
            name: name.into(),
            prefix,
            endpoint: given(&options.endpoint).map(endpoint).transpose()?,
            region: given(&options.region).map(region).transpose()?,
            source: source(given(&options.credentials).unwrap_or("env"), provider)?,
            ca: options.ca.filter(|path| !path.as_os_str().is_empty()),
        })))
    }
}

impl Options {
    fn with_query(&self, query: &str) -> Result<Options, &'static str> {
        let mut options = self.clone();
        for (key, value) in form_urlencoded::parse(query.as_bytes()).into_owned() {
            match key.as_str() {
                "endpoint" => options.endpoint = Some(value),
                "region" => options.region = Some(value),
                "ca" => options.ca = Some(value.into()),
                "credentials" => options.credentials = Some(value),
                _ => return Err("after '?', a bucket takes endpoint, region, ca and credentials"),
            }
        }
        Ok(options)
    }
}

fn given(option: &Option<String>) -> Option<&str> {
    option.as_deref().map(str::trim).filter(|value| !value.is_empty())
}

fn source(text: &str, provider: Provider) -> Result<CredentialSource, &'static str> {
    match (text, text.strip_prefix("file:")) {
        (_, Some(path)) if !path.is_empty() => Ok(CredentialSource::File(path.into())),
        ("env", _) => Ok(CredentialSource::Env),
        ("instance", _) => Ok(CredentialSource::Instance),
        _ if provider == Provider::Google => {
            Err("for gs://, --bucket-credentials is env, file:PATH or instance, which serves GKE")
        }
        ("web-identity", _) => Ok(CredentialSource::WebIdentity),
        ("container", _) => Ok(CredentialSource::Container),
        _ => Err("--bucket-credentials is env, file:PATH, web-identity, container or instance"),
    }
}

/// A server's URL in its normal form, without a slash at the end. A bare host means https.
pub fn endpoint(text: &str) -> Result<String, &'static str> {
    let scheme = if text.contains("://") { "" } else { "https://" };
    let url = Url::parse(&format!("{scheme}{text}")).ok().filter(|url| {
        matches!(url.scheme(), "http" | "https")
            && !url.as_str().contains(['@', '?', '#'])
            && url.as_str().parse::<hyper::Uri>().is_ok()
    });
    let url = url.ok_or("write the bucket's endpoint as https://HOST:PORT, without keys")?;
    Ok(url.as_str().trim_end_matches('/').into())
}

pub fn region(text: &str) -> Result<String, &'static str> {
    is_word(text).then(|| text.into()).ok_or("write the bucket's region like eu-west-1")
}

pub fn is_word(text: &str) -> bool {
    text.len() < 256
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Checks that an object's name stays below the bucket's prefix, and means the same in each kind of
/// store.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_odd = |part: &str| matches!(part, "" | "." | "..") || part.contains(char::is_control);
    if name.len() > 1024 || name.split('/').any(is_odd) {
        return Err("a path in a bucket has up to 1024 bytes, no control character, and no part \
                    that is empty, '.' or '..'"
            .into());
    }
    Ok(())
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Location::Directory(root) => write!(f, "file://{}", root.display()),
            Location::Cloud(Remote { provider, name, prefix, .. }) => {
                let scheme = ["s3", "gs", "az"][*provider as usize];
                f.write_str(format!("{scheme}://{name}/{prefix}").trim_end_matches('/'))
            }
        }
    }
}
