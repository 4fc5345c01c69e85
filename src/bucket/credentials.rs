//! Builds a client of `object_store` with the credentials of the one source that the operator has
//! named.
//!
//! If the library's builder gets no credentials, it asks the cloud's metadata service. So each
//! source either gives the builder all that it needs, or fails first. The library panics on a value
//! that doesn't fit into an HTTP header or a URL, so all values are checked here.

use std::collections::BTreeMap;
use std::path::Path;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key};
use object_store::azure::{AzureConfigKey, AzureCredentialProvider, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ObjectStore, RetryConfig};

use hutong_tls::client::ClientTls;
use hutong_tls::secret_file::{meant, read_small, read_small_bytes};

use super::address::{CredentialSource, Provider, Remote, endpoint, is_word, region};
use super::failure::REQUEST_TIMEOUT;
use super::transport::Transport;

const POD_TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
const TASK_PATH: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";

/// Alternative names of each variable with credentials. Other tools use them, and so do Azure's
/// connection strings and the CSV file that the AWS console saves.
const ALIASES: &[(&str, &[&str])] = &[
    ("AWS_ACCESS_KEY_ID", &["ACCESS KEY ID"]),
    ("AWS_SECRET_ACCESS_KEY", &["SECRET ACCESS KEY"]),
    ("AWS_REGION", &["AWS_DEFAULT_REGION"]),
    ("AZURE_STORAGE_ACCOUNT", &["AZURE_STORAGE_ACCOUNT_NAME", "ACCOUNTNAME"]),
    ("AZURE_STORAGE_KEY", &["AZURE_STORAGE_ACCOUNT_KEY", "ACCOUNTKEY"]),
    ("AZURE_STORAGE_SAS_TOKEN", &["SHAREDACCESSSIGNATURE"]),
];

/// Settings and credentials as names with values, from the environment or from a file.
pub struct Variables {
    /// Words that name the environment or the file in error messages.
    origin: String,
    values: BTreeMap<String, String>,
}

impl Variables {
    pub fn of_process() -> Variables {
        let mut all = Variables { origin: "the environment".into(), values: BTreeMap::new() };
        for (name, value) in std::env::vars_os() {
            all.set(&name.to_string_lossy(), &value.to_string_lossy());
        }
        all
    }

    /// Parses a file of credentials, with lines like `NAME=value` or as CSV. If the file has
    /// several profiles, the named one is used, or else `default`.
    pub fn of_text(origin: &str, text: &str, profile: Option<&str>) -> Variables {
        let mut all = Variables { origin: origin.into(), values: BTreeMap::new() };
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
        let lines = lines.filter_map(|line| line.split(" #").next()?.split(" ;").next());
        let lines: Vec<_> = lines.filter(|line| !line.is_empty()).collect();
        if let [names, values] = lines[..]
            && !names.contains('=')
        {
            names.split(',').zip(values.split(',')).for_each(|(name, value)| all.set(name, value));
        }
        let has_several = lines.iter().filter(|line| line.starts_with('[')).count() > 1;
        let profile = profile.or(has_several.then_some("default"));
        let mut is_in_profile = true;
        for line in lines {
            if let (Some(section), Some(profile)) = (line.strip_prefix('['), profile) {
                is_in_profile =
                    section.trim_start_matches("profile ").trim_matches([']', ' ']) == profile;
                all.origin = format!("the profile [{profile}] of {origin}");
            } else if is_in_profile {
                all.set_each(line.trim_start_matches("export "));
            }
        }
        all
    }

    fn set_each(&mut self, pairs: &str) {
        for (name, value) in pairs.split(';').filter_map(|pair| pair.split_once('=')) {
            self.set(name, value);
        }
    }

    fn set(&mut self, name: &str, value: &str) {
        let [name, value] = [name, value].map(|text| text.trim().trim_matches(['"', '\'']));
        let name = name.to_ascii_uppercase();
        if name == "AZURE_STORAGE_CONNECTION_STRING" {
            self.set_each(value);
        } else if !value.is_empty() {
            self.values.insert(name, value.into());
        }
    }

    fn get(&self, name: &str) -> Option<&str> {
        let mut others =
            ALIASES.iter().filter(|(main, _)| *main == name).flat_map(|(_, aliases)| *aliases);
        let value =
            self.values.get(name).or_else(|| others.find_map(|alias| self.values.get(*alias)));
        value.map(String::as_str)
    }

    fn need(&self, name: &str) -> Result<&str, String> {
        let cure = "set it, or name another source with --bucket-credentials";
        match self.get(name) {
            Some(value) if value.contains(char::is_control) => Err(self.unusable(name)),
            Some(value) => Ok(value),
            None => Err(format!("{} has no {name}: {cure}", self.origin)),
        }
    }

    /// The value of a required variable that goes into an HTTP header, and so must be printable
    /// ASCII without spaces.
    fn word(&self, name: &str) -> Result<&str, String> {
        let value = self.need(name)?;
        let fits = value.bytes().all(|byte| byte.is_ascii_graphic());
        fits.then_some(value).ok_or_else(|| self.unusable(name))
    }

    fn url(&self, name: &str, default: Option<&str>) -> Result<String, String> {
        let text = self.get(name).or(default).map_or_else(|| self.need(name), Ok)?;
        endpoint(text).map_err(|_| self.unusable(name))
    }

    /// The path in a variable, checked to name a readable file. The library reads the token in that
    /// file each time that it renews the credentials.
    fn token_file(&self, name: &str) -> Result<&str, String> {
        let path = self.need(name)?;
        read_small(Path::new(path)).map(|_| path).map_err(|why| format!("{why}: check {name}"))
    }

    fn unusable(&self, name: &str) -> String {
        format!("{name} in {} is malformed: copy it again", self.origin)
    }
}

/// The inputs for a client of an object store, except for the file of credentials, which may
/// change.
pub struct Setup {
    pub remote: Remote,
    pub env: Variables,
    pub tls: Option<ClientTls>,
}

pub struct StoreClient {
    pub store: Box<dyn ObjectStore>,
    pub azure: Option<AzureAccess>,
}

/// The account and credentials with which Hutong sends a single DELETE request to Azure itself. The
/// library `object_store` only sends Azure batches of deletes.
pub struct AzureAccess {
    pub account: String,
    pub credentials: AzureCredentialProvider,
    pub transport: Transport,
}

impl Setup {
    /// Reads the file with the credentials. Returns an empty text if the source has no such file.
    pub fn read_file(&self) -> Result<String, String> {
        let path = match (&self.remote.source, self.remote.provider) {
            (CredentialSource::File(path), _) => path.as_path(),
            (CredentialSource::Env, Provider::Google) => {
                let name = "GOOGLE_APPLICATION_CREDENTIALS";
                if self.env.get(name).is_some_and(|path| path.contains('{') || path.len() > 1024) {
                    return Err(format!("{name} holds a key: set it to the path of a file"));
                }
                Path::new(self.env.need(name)?)
            }
            (CredentialSource::Container, Provider::S3) if self.env.get(TASK_PATH).is_none() => {
                let path = self.env.need(POD_TOKEN)?;
                if read_small_bytes(Path::new(path))?.iter().any(u8::is_ascii_control) {
                    return Err(format!("{path} has a line end: leave only the token in it"));
                }
                return Ok(String::new());
            }
            _ => return Ok(String::new()),
        };
        read_small(&meant(path)?)
    }

    /// Builds a client from `text`, the contents of the file of credentials. No request is sent
    /// yet.
    pub fn client(&self, text: &str) -> Result<StoreClient, String> {
        let keys = match &self.remote.source {
            CredentialSource::File(path) => {
                &Variables::of_text(&path.to_string_lossy(), text, self.env.get("AWS_PROFILE"))
            }
            _ => &self.env,
        };
        match self.remote.provider {
            Provider::S3 => self.s3(keys),
            Provider::Google => self.google(text),
            Provider::Azure => self.azure(keys),
        }
    }

    /// Returns the URL of the store's server, and a transport for requests to the bucket on it.
    fn server(&self, default: &str) -> Result<(String, Transport), String> {
        let endpoint = endpoint(self.remote.endpoint.as_deref().unwrap_or(default))?;
        let url = format!("{endpoint}/{}", self.remote.name);
        Ok((endpoint, Transport::new(url, self.tls.clone())))
    }

    fn s3(&self, keys: &Variables) -> Result<StoreClient, String> {
        let named = self.remote.region.as_deref().or(self.env.get("AWS_REGION"));
        let region = region(named.unwrap_or("us-east-1"))?;
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        let (server, transport) = self.server(&format!("s3.{region}.{domain}"))?;
        let s3 = AmazonS3Builder::new()
            .with_bucket_name(&self.remote.name)
            .with_region(&region)
            .with_endpoint(server)
            .with_disable_bulk_delete(true)
            .with_retry(retries())
            .with_http_connector(transport);
        let s3 = match self.remote.source {
            CredentialSource::Env | CredentialSource::File(_) => {
                let s3 = s3.with_access_key_id(keys.word("AWS_ACCESS_KEY_ID")?);
                let s3 = s3.with_secret_access_key(keys.need("AWS_SECRET_ACCESS_KEY")?);
                match keys.get("AWS_SESSION_TOKEN") {
                    Some(_) => s3.with_token(keys.word("AWS_SESSION_TOKEN")?),
                    None => s3,
                }
            }
            CredentialSource::WebIdentity => {
                let token = keys.token_file("AWS_WEB_IDENTITY_TOKEN_FILE")?;
                let session = keys.get("AWS_ROLE_SESSION_NAME").unwrap_or("hutong");
                let sts = format!("sts.{region}.{domain}");
                s3.with_config(S3Key::WebIdentityTokenFile, token)
                    .with_config(S3Key::RoleArn, keys.need("AWS_ROLE_ARN")?)
                    .with_config(S3Key::RoleSessionName, session)
                    .with_config(S3Key::StsEndpoint, keys.url("AWS_ENDPOINT_URL_STS", Some(&sts))?)
            }
            CredentialSource::Container => match keys.get(TASK_PATH) {
                Some(path) if path.starts_with('/') && path.parse::<hyper::Uri>().is_ok() => {
                    s3.with_config(S3Key::ContainerCredentialsRelativeUri, path)
                }
                Some(_) => return Err(keys.unusable(TASK_PATH)),
                None => {
                    let agent = keys.url("AWS_CONTAINER_CREDENTIALS_FULL_URI", None)?;
                    s3.with_config(S3Key::ContainerCredentialsFullUri, agent)
                        .with_config(S3Key::ContainerAuthorizationTokenFile, keys.need(POD_TOKEN)?)
                }
            },
            CredentialSource::Instance => {
                let usual = Some("http://169.254.169.254");
                s3.with_metadata_endpoint(keys.url("AWS_EC2_METADATA_SERVICE_ENDPOINT", usual)?)
            }
        };
        Ok(StoreClient {
            store: Box::new(s3.build().map_err(|error| error.to_string())?),
            azure: None,
        })
    }

    fn google(&self, key: &str) -> Result<StoreClient, String> {
        let (server, transport) = self.server("storage.googleapis.com")?;
        let mut google = GoogleCloudStorageBuilder::new()
            .with_bucket_name(&self.remote.name)
            .with_base_url(&server)
            .with_retry(retries())
            .with_http_connector(transport);
        // `object_store` would prefer gcloud's login file to the service account of the cloud
        // instance, and can't be told to ignore the file.
        let login = Path::new(self.env.get("HOME").unwrap_or_default())
            .join(".config/gcloud/application_default_credentials.json");
        if self.remote.source != CredentialSource::Instance {
            google = google.with_service_account_key(key);
        } else if login.exists() {
            let login = login.display();
            return Err(format!("{login} would replace the instance's account: move it away"));
        }
        let why = "the credentials are no key of a service account: save one as JSON";
        Ok(StoreClient { store: Box::new(google.build().map_err(|_| why)?), azure: None })
    }

    fn azure(&self, keys: &Variables) -> Result<StoreClient, String> {
        let name = "AZURE_STORAGE_ACCOUNT";
        let account = keys.word(name).or_else(|why| self.env.word(name).map_err(|_| why))?;
        let domain = keys.get("ENDPOINTSUFFIX").unwrap_or("core.windows.net");
        let usual = format!("{account}.blob.{domain}");
        let (server, transport) = self.server(keys.get("BLOBENDPOINT").unwrap_or(&usual))?;
        let mut azure = MicrosoftAzureBuilder::new()
            .with_account(account)
            .with_container_name(&self.remote.name)
            .with_endpoint(server)
            .with_retry(retries())
            .with_http_connector(transport.clone());
        if let Some(id) = keys.get("AZURE_CLIENT_ID") {
            azure = azure.with_client_id(id);
        }
        let application = |azure: MicrosoftAzureBuilder| {
            keys.need("AZURE_CLIENT_ID")?;
            let host = keys.url("AZURE_AUTHORITY_HOST", Some("login.microsoftonline.com"))?;
            let tenant = Some(keys.need("AZURE_TENANT_ID")?).filter(|id| is_word(id));
            let tenant = tenant.ok_or_else(|| keys.unusable("AZURE_TENANT_ID"))?;
            Ok::<_, String>(azure.with_authority_host(host).with_tenant_id(tenant))
        };
        let secrets = ["AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN", "AZURE_CLIENT_SECRET"];
        let (kind, azure) = match (&self.remote.source, secrets.map(|secret| keys.get(secret))) {
            (CredentialSource::Instance, _) => ("managed_identity", azure),
            (CredentialSource::Container, _) => {
                ("managed_identity", azure.with_msi_endpoint(keys.url("IDENTITY_ENDPOINT", None)?))
            }
            (CredentialSource::WebIdentity, _) => {
                let token = keys.token_file("AZURE_FEDERATED_TOKEN_FILE")?;
                ("workload_identity", application(azure)?.with_federated_token_file(token))
            }
            (_, [None, Some(token), _]) => {
                ("sas_token", azure.with_config(AzureConfigKey::SasKey, token))
            }
            (_, [None, None, Some(secret)]) => {
                ("client_secret", application(azure)?.with_client_secret(secret))
            }
            _ => ("access_key", azure.with_access_key(keys.need(secrets[0])?)),
        };
        let store = azure.with_credential_type(kind).build();
        let store = store.map_err(|_| keys.unusable("Azure's key or token"))?;
        let azure = Some(AzureAccess {
            account: account.into(),
            credentials: store.credentials().clone(),
            transport,
        });
        Ok(StoreClient { store: Box::new(store), azure })
    }
}

/// The library's own retries of a request. They are few, so that callers soon learn the cause of a
/// failure. The callers retry anyway.
fn retries() -> RetryConfig {
    RetryConfig { max_retries: 3, retry_timeout: REQUEST_TIMEOUT * 2 / 3, ..Default::default() }
}
