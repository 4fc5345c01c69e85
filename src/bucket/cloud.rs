//! Puts, gets, lists and deletes objects in a cloud's object store, each request with a timeout.

use std::collections::HashSet;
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

use super::ListedObject;
use super::address::Remote;
use super::credentials::{AzureAccess, Setup, StoreClient, Variables};
use super::failure::{Failure, REQUEST_TIMEOUT, length_to_read, timeout_for, within};
use super::transport::causes;

pub struct Cloud {
    setup: Setup,
    client: Mutex<Option<CachedClient>>,
}

/// A client of the object store, which is reused until the file of credentials changes.
struct CachedClient {
    /// The contents of the file of credentials from which the client was made.
    credentials: String,
    client: Arc<StoreClient>,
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

    /// Returns a client with the current credentials. Their file is read for each request: that
    /// costs little compared with the request, and no change is ever missed.
    fn client(&self) -> Result<Arc<StoreClient>, Failure> {
        let text = self.setup.read_file().map_err(Failure::Refused)?;
        let mut known = self.client.lock().expect("no holder panics");
        if let Some(cached) = &*known
            && cached.credentials == text
        {
            return Ok(cached.client.clone());
        }
        let client = Arc::new(self.setup.client(&text).map_err(Failure::Refused)?);
        *known = Some(CachedClient { credentials: text, client: client.clone() });
        Ok(client)
    }

    fn path(&self, name: &str) -> Path {
        Path::parse(format!("{}{name}", self.setup.remote.prefix)).expect("both were checked")
    }

    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        let client = self.client()?;
        let path = self.path(name);
        let timeout = timeout_for(bytes.len());
        let put = async { client.store.put(&path, bytes.into()).await.map_err(failure) };
        within(timeout, put).await.map(drop).map_err(not_missing)
    }

    pub async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        let client = self.client()?;
        let path = self.path(name);
        let options = GetOptions { range: range.clone().map(Into::into), ..Default::default() };
        let head = async { client.store.get_opts(&path, options).await.map_err(failure) };
        let head = within(REQUEST_TIMEOUT, head).await?;
        let length = length_to_read(range, head.meta.size)?;
        let mut parts = head.into_stream();
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() <= length {
            match within(REQUEST_TIMEOUT, async { parts.try_next().await.map_err(failure) }).await?
            {
                Some(part) => bytes.extend_from_slice(&part),
                None if bytes.len() == length => return Ok(bytes.into()),
                None => break,
            }
        }
        Err(Failure::Away("the answer has the wrong length: check the store".into()))
    }

    pub async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, Failure> {
        let mut objects = self.client()?.store.list(Some(&self.path(folder)));
        let mut listed = Vec::new();
        let mut seen = HashSet::new();
        loop {
            let next = within(REQUEST_TIMEOUT, async { objects.try_next().await.map_err(failure) });
            let Some(object) = next.await.map_err(not_missing)? else { return Ok(listed) };
            // Pages that lead in a circle repeat their objects. If they have none, the wait for the
            // next object times out.
            if !seen.insert(object.location.clone()) {
                return Err(Failure::incomplete_listing("the store repeats its pages"));
            }
            let name = object.location.as_ref().strip_prefix(&self.setup.remote.prefix);
            // The web consoles of clouds make an empty object for a folder itself. Such an object
            // is left out of the listing.
            if let Some(name) = name
                && name != folder
            {
                listed.push(ListedObject {
                    name: name.into(),
                    bytes: object.size,
                    modified_ms: object.last_modified.timestamp_millis(),
                });
            }
        }
    }

    pub async fn delete(&self, name: &str) -> Result<(), Failure> {
        let client = self.client()?;
        let path = self.path(name);
        let delete = async {
            let Some(AzureAccess { account, credentials, transport }) = &client.azure else {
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
        within(REQUEST_TIMEOUT, delete).await
    }
}

/// Converts an error of `object_store`. Usually its cause is a [`Failure`] from Hutong's
/// transport. Otherwise the store has answered with success, and the library couldn't parse the
/// answer.
fn failure(error: object_store::Error) -> Failure {
    let from_transport = causes(&error).find_map(|cause| cause.downcast_ref::<Failure>().cloned());
    from_transport.unwrap_or_else(|| {
        let cause = causes(&error).last().map(|cause| cause.to_string()).unwrap_or_default();
        // Azurite, the emulator of Azure, accepts a range that begins at the object's end, and the
        // library then fails. The type of that error is private, so its text is compared.
        if cause.starts_with("Wanted range starting at") {
            return Failure::too_short();
        }
        // The message is cut before any quoted text, which may be part of a secret token.
        let cause = cause.split(['"', '`', '<']).next().unwrap_or_default().trim();
        Failure::Away(format!("the answer is unusable ({cause:.140}): check --bucket-endpoint"))
    })
}

/// Turns "no such object" into a refusal, for a PUT or a listing, which need no existing object. A
/// store gives that answer if it mistakes the bucket's name for a part of the object's name.
fn not_missing(failure: Failure) -> Failure {
    let why = "the store finds no bucket there: leave the bucket's name out of --bucket-endpoint";
    if matches!(failure, Failure::Missing(_)) { Failure::Refused(why.into()) } else { failure }
}
