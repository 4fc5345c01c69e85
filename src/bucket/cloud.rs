//! The four requests to a store in a cloud, each with its deadline.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_lite::StreamExt;
use object_store::azure::AzureAuthorizer;
use object_store::client::HttpRequestBody;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStoreExt};
use url::Url;

use hutong_tls::client::{ClientSettings, ClientTls};
use hutong_tls::pem::Pem;
use hutong_tls::secret_file::meant;

use super::Listed;
use super::address::Remote;
use super::credentials::{Client, Setup, Variables};
use super::failure::{Failure, PATIENCE, length_to_read, patience_for, within};
use super::transport::causes;

pub struct Cloud {
    setup: Setup,
    /// With the text of the file of credentials that it was made from.
    client: Mutex<Option<(String, Arc<Client>)>>,
}

impl Cloud {
    pub fn new(remote: &Remote, env: Variables) -> Result<Cloud, String> {
        let trust = |path| {
            let settings =
                |ca| ClientSettings { ca: Some(ca), resumes: true, ..Default::default() };
            let tls = Pem::read(&meant(path)?).and_then(|ca| ClientTls::new(&settings(ca)));
            tls.map_err(|error| format!("--bucket-ca: {error:#}"))
        };
        let tls = remote.ca.as_deref().map(trust).transpose()?;
        Ok(Cloud { setup: Setup { remote: remote.clone(), env, tls }, client: Mutex::default() })
    }

    /// Reading a small file costs little beside a request, and no change is ever missed.
    fn client(&self) -> Result<Arc<Client>, Failure> {
        let text = self.setup.read_file().map_err(Failure::Refused)?;
        let mut known = self.client.lock().expect("no holder panics");
        if let Some((_, client)) = known.as_ref().filter(|(from, _)| *from == text) {
            return Ok(client.clone());
        }
        let client = Arc::new(self.setup.client(&text).map_err(Failure::Refused)?);
        *known = Some((text, client.clone()));
        Ok(client)
    }

    fn path(&self, name: &str) -> Path {
        Path::parse(format!("{}{name}", self.setup.remote.prefix)).expect("both were checked")
    }

    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        let (client, path) = (self.client()?, self.path(name));
        let patience = patience_for(bytes.len());
        let put = async { client.store.put(&path, bytes.into()).await.map_err(failure) };
        within(patience, put).await.map(drop).map_err(not_missing)
    }

    pub async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        let (client, path) = (self.client()?, self.path(name));
        let options = GetOptions { range: range.clone().map(Into::into), ..Default::default() };
        let head = async { client.store.get_opts(&path, options).await.map_err(failure) };
        let head = within(PATIENCE, head).await?;
        let length = length_to_read(range, head.meta.size)?;
        let (mut parts, mut bytes) = (head.into_stream(), Vec::with_capacity(length));
        while bytes.len() <= length {
            match within(PATIENCE, async { parts.try_next().await.map_err(failure) }).await? {
                Some(part) => bytes.extend_from_slice(&part),
                None if bytes.len() == length => return Ok(bytes.into()),
                None => break,
            }
        }
        Err(Failure::Away("the answer has the wrong length: check the store".into()))
    }

    pub async fn list(&self, folder: &str) -> Result<Vec<Listed>, Failure> {
        let mut objects = self.client()?.store.list(Some(&self.path(folder)));
        let mut listed = Vec::new();
        loop {
            let next = within(PATIENCE, async { objects.try_next().await.map_err(failure) });
            let Some(object) = next.await.map_err(not_missing)? else { return Ok(listed) };
            let name = object.location.as_ref().strip_prefix(&self.setup.remote.prefix);
            // Web consoles make an empty object for the folder itself.
            listed.extend(name.filter(|name| *name != folder).map(|name| Listed {
                name: name.into(),
                bytes: object.size,
                modified_ms: object.last_modified.timestamp_millis(),
            }));
        }
    }

    pub async fn delete(&self, name: &str) -> Result<(), Failure> {
        let (client, path) = (self.client()?, self.path(name));
        let delete = async {
            let Some((account, credentials, transport)) = &client.azure else {
                return client.store.delete(&path).await.map_err(failure);
            };
            let mut url = Url::parse(&transport.url).expect("it was checked");
            url.path_segments_mut().expect("it has a host").extend(path.parts());
            let request = hyper::Request::delete(url.as_str()).body(HttpRequestBody::empty());
            let mut request = request.expect("the URL is escaped");
            let credential = credentials.get_credential().await.map_err(failure)?;
            let signed = AzureAuthorizer::new(&credential, account).try_authorize(&mut request);
            signed.map_err(failure)?;
            transport.send(request).await.map(drop)
        };
        within(PATIENCE, delete).await
    }
}

/// Finds the transport's verdict. Without one, an answer began well and then made no sense.
fn failure(error: object_store::Error) -> Failure {
    let verdict = causes(&error).find_map(|it| it.downcast_ref::<Failure>().cloned());
    verdict.unwrap_or_else(|| {
        let cause = causes(&error).last().map(|it| it.to_string()).unwrap_or_default();
        // Azurite accepts a range that begins at the end. The type of this error is private.
        if cause.starts_with("Wanted range starting at") {
            return Failure::too_short();
        }
        // A parser's quote may be a part of a token.
        let cause = cause.split(['"', '`', '<']).next().unwrap_or_default().trim();
        Failure::Away(format!("the answer is unusable ({cause:.140}): check --bucket-endpoint"))
    })
}

/// For requests that need no object. A store says that one is missing if it takes the bucket's name
/// for a part of the object's.
fn not_missing(failure: Failure) -> Failure {
    let why = "the store finds no bucket there: leave the bucket's name out of --bucket-endpoint";
    if matches!(failure, Failure::Missing(_)) { Failure::Refused(why.into()) } else { failure }
}
