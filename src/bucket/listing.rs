//! Checks each page of a store's listing before the library `object_store` reads it.
//!
//! The library takes any XML without a token for the last page, even an error document. A listing
//! that ends early would hide the newest backup, so such a page is a failure here.
//!
//! The library also rejects a whole page if one key is no valid path, such as `notes//readme`.
//! Hutong writes no such key, so these objects belong to someone else, and are removed from the
//! page.

use http_body_util::{BodyExt, Limited};
use hyper::Uri;
use object_store::client::HttpResponse;
use quick_xml::events::Event;
use serde::Deserialize;
use serde::de::IgnoredAny;
use url::form_urlencoded;

use super::failure::Failure;

const PAGE_BYTES_MAX: usize = 64 << 20;

/// The names that a kind of store uses in a listing.
struct Dialect {
    /// The XML elements of the whole page, of an object, and of the object's key.
    root: &'static str,
    object: &'static str,
    key: &'static str,
    /// The query parameter that has the token of the wanted page.
    token: &'static str,
}

/// Google's stores speak this dialect, too.
const S3: Dialect = Dialect {
    root: "ListBucketResult",
    object: "Contents",
    key: "Key",
    token: "continuation-token",
};
const AZURE: Dialect =
    Dialect { root: "EnumerationResults", object: "Blob", key: "Name", token: "marker" };

/// The elements of a page that tell whether the listing goes on.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Continuation {
    is_truncated: Option<String>,
    next_continuation_token: Option<String>,
    next_marker: Option<String>,
    error: Option<IgnoredAny>,
}

/// A request for one page of a listing.
pub struct PageRequest {
    dialect: Dialect,
    /// `None` for the first page.
    token: Option<String>,
}

impl PageRequest {
    /// Returns `None` unless this URI asks a store for a listing.
    pub fn of(uri: &Uri) -> Option<PageRequest> {
        let query = uri.query()?;
        let dialect = query.split('&').find_map(|pair| match pair {
            "list-type=2" => Some(S3),
            "comp=list" => Some(AZURE),
            _ => None,
        })?;
        let token = form_urlencoded::parse(query.as_bytes())
            .find_map(|(name, value)| (name == dialect.token).then(|| value.into_owned()));
        Some(PageRequest { dialect, token })
    }

    /// Checks the store's answer, and returns it without the objects whose keys are no valid paths.
    pub async fn checked(&self, answer: HttpResponse) -> Result<HttpResponse, Failure> {
        let (head, body) = answer.into_parts();
        let Ok(body) = Limited::new(body, PAGE_BYTES_MAX).collect().await else {
            return Err(Failure::Away("the store broke a listing off: check the network".into()));
        };
        let page = self.without_foreign_keys(&String::from_utf8_lossy(&body.to_bytes()));
        self.check(&page).map_err(Failure::incomplete_listing)?;
        Ok(HttpResponse::from_parts(head, page.into()))
    }

    /// Checks that a page is whole, and that it either is the last one or leads to another.
    fn check(&self, page: &str) -> Result<(), &'static str> {
        let Ok(told) = quick_xml::de::from_str::<Continuation>(page) else {
            return Err("a page is cut off or malformed");
        };
        // Some stores give the page another name, and some leave `IsTruncated` out if it is false.
        let is_listing = has_root(page, self.dialect.root) || told.is_truncated.is_some();
        if !is_listing || told.error.is_some() {
            return Err("an error or another document came in place of a page");
        }
        let [token, marker] = [told.next_continuation_token, told.next_marker]
            .map(|token| token.filter(|token| !token.is_empty()));
        let goes_on = match told.is_truncated {
            Some(is_truncated) => !is_truncated.trim().eq_ignore_ascii_case("false"),
            None => marker.is_some(),
        };
        let next = if self.dialect.token == AZURE.token { marker } else { token };
        match next {
            None if goes_on => Err("a truncated page has no token for the next one"),
            Some(_) if next == self.token => Err("a page names itself as the next one"),
            _ => Ok(()),
        }
    }

    fn without_foreign_keys(&self, page: &str) -> String {
        let start = format!("<{}>", self.dialect.object);
        let end = format!("</{}>", self.dialect.object);
        let key = format!("<{}>", self.dialect.key);
        let mut kept = String::new();
        for piece in page.split_inclusive(&end) {
            let (before, fields) = piece.split_once(&start).unwrap_or((piece, ""));
            let name = fields.split_once(&key).and_then(|(_, rest)| rest.split('<').next());
            kept +=
                if name.is_some_and(is_foreign) && piece.ends_with(&end) { before } else { piece };
        }
        kept
    }
}

/// Whether the outermost element of an XML document has this name.
fn has_root(document: &str, name: &str) -> bool {
    let mut reader = quick_xml::Reader::from_str(document);
    loop {
        match reader.read_event() {
            Ok(Event::Start(root) | Event::Empty(root)) => {
                return root.local_name().as_ref() == name.as_bytes();
            }
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_) => {}
        }
    }
}

/// Whether a key, still escaped as in XML, is one that Hutong never writes: it has a control
/// character, or a part that is empty, `.` or `..`.
fn is_foreign(key: &str) -> bool {
    let escaped = key.split("&#").skip(1).filter_map(|rest| {
        let digits = rest.split(';').next()?;
        let (digits, radix) = digits.strip_prefix('x').map_or((digits, 10), |hex| (hex, 16));
        char::from_u32(u32::from_str_radix(digits, radix).ok()?)
    });
    key.chars().chain(escaped).any(char::is_control)
        || key.split('/').any(|part| matches!(part, "" | "." | ".."))
}
