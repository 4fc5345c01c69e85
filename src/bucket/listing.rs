//! Removes objects with unusual keys from a store's listing. The library `object_store` rejects a
//! whole page of a listing if one key is no valid path, such as `notes//readme`. Hutong writes no
//! such key, so these objects belong to someone else.

use http_body_util::{BodyExt, Limited};
use hyper::Uri;
use object_store::client::HttpResponse;

use super::failure::Failure;

const PAGE_BYTES_MAX: usize = 64 << 20;

/// The names of the XML elements in which a store's listing has an object, and the object's key.
pub struct Tags {
    object: &'static str,
    key: &'static str,
}

/// The XML tags to expect in the answer, if this URI asks a store for a listing.
pub fn tags(uri: &Uri) -> Option<Tags> {
    uri.query()?.split('&').find_map(|pair| match pair {
        "list-type=2" => Some(Tags { object: "Contents", key: "Key" }),
        "comp=list" => Some(Tags { object: "Blob", key: "Name" }),
        _ => None,
    })
}

/// Returns a page of a listing without the objects whose keys are no valid paths.
pub async fn without_foreign_keys(page: HttpResponse, tags: Tags) -> Result<HttpResponse, Failure> {
    let (head, body) = page.into_parts();
    let Ok(body) = Limited::new(body, PAGE_BYTES_MAX).collect().await else {
        return Err(Failure::Away("the store broke a listing off: check the network".into()));
    };
    let start = format!("<{}>", tags.object);
    let end = format!("</{}>", tags.object);
    let key = format!("<{}>", tags.key);
    let mut kept = String::new();
    for piece in String::from_utf8_lossy(&body.to_bytes()).split_inclusive(&end) {
        let (before, fields) = piece.split_once(&start).unwrap_or((piece, ""));
        let name = fields.split_once(&key).and_then(|(_, rest)| rest.split('<').next());
        kept += if name.is_some_and(is_foreign) && piece.ends_with(&end) { before } else { piece };
    }
    Ok(HttpResponse::from_parts(head, kept.into()))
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
