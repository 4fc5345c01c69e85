//! Takes foreign keys out of a listing. The library refuses a whole page for one key that is no
//! path, such as `notes//readme`. Hutong writes no such key.

use http_body_util::{BodyExt, Limited};
use hyper::Uri;
use object_store::client::HttpResponse;

use super::failure::Failure;

const PAGE_BYTES_MAX: usize = 64 << 20;

/// The XML tags of an object and of its key, if this asks for a listing.
pub fn tags(uri: &Uri) -> Option<[&'static str; 2]> {
    uri.query()?.split('&').find_map(|pair| match pair {
        "list-type=2" => Some(["Contents", "Key"]),
        "comp=list" => Some(["Blob", "Name"]),
        _ => None,
    })
}

/// The same page, without the objects that have such keys.
pub async fn sifted(page: HttpResponse, [object, key]: [&str; 2]) -> Result<HttpResponse, Failure> {
    let (head, body) = page.into_parts();
    let Ok(body) = Limited::new(body, PAGE_BYTES_MAX).collect().await else {
        return Err(Failure::Away("the store broke a listing off: check the network".into()));
    };
    let (start, end, key) = (format!("<{object}>"), format!("</{object}>"), format!("<{key}>"));
    let mut kept = String::new();
    for piece in String::from_utf8_lossy(&body.to_bytes()).split_inclusive(&end) {
        let (before, fields) = piece.split_once(&start).unwrap_or((piece, ""));
        let name = fields.split_once(&key).and_then(|(_, rest)| rest.split('<').next());
        kept += if name.is_some_and(is_foreign) && piece.ends_with(&end) { before } else { piece };
    }
    Ok(HttpResponse::from_parts(head, kept.into()))
}

/// Judges a key as XML has it.
fn is_foreign(key: &str) -> bool {
    let escaped = key.split("&#").skip(1).filter_map(|rest| {
        let digits = rest.split(';').next()?;
        let (digits, radix) = digits.strip_prefix('x').map_or((digits, 10), |hex| (hex, 16));
        char::from_u32(u32::from_str_radix(digits, radix).ok()?)
    });
    key.chars().chain(escaped).any(char::is_control)
        || key.split('/').any(|part| matches!(part, "" | "." | ".."))
}
