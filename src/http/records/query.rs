//! The parameters of a request.

use std::ops::RangeInclusive;

use percent_encoding::percent_decode;

use super::answers::bad;
use hutong_node::http::{Refusal, Request};

/// The further headers of `hutong consume --post`, which may so forward jobs to a topic.
const OF_JOBS: [&str; 3] = ["topic", "offset", "delivery"];

/// A request's parameters, decoded. Each name is there once at most.
#[derive(Default)]
pub struct Query(Vec<(&'static str, Vec<u8>)>);

impl Query {
    /// Reads a query string. An unknown name is refused, since a misspelt one must not be ignored.
    pub fn new(query: &str, names: &[&'static str]) -> Result<Query, Refusal> {
        let mut all = Query::default();
        for (name, value) in pairs(query.as_bytes()) {
            let Some(name) = names.iter().find(|known| known.as_bytes() == name) else {
                let known = if names.is_empty() { "none".into() } else { names.join(", ") };
                let name = name.escape_ascii();
                return Err(bad(format!(
                    "there is no parameter '{name}': this path takes {known}"
                )));
            };
            all.add(name, value.unwrap_or_default())?;
        }
        Ok(all)
    }

    /// Adds the headers `Hutong-NAME`, which stand for the parameters with these names. Any other
    /// such header is refused, unless it only says where a worker's job comes from.
    pub fn add_headers(
        &mut self,
        request: &Request,
        names: &[&'static str],
    ) -> Result<(), Refusal> {
        for (header, value) in request.headers() {
            let Some(rest) = header.strip_prefix("hutong-") else { continue };
            match names.iter().find(|name| **name == rest) {
                // The record's headers are a query string of their own, which is decoded later.
                Some(&name) if name == "headers" => self.add(name, value.to_vec())?,
                Some(&name) => self.add(name, percent_decode(value).collect())?,
                None if OF_JOBS.contains(&rest) => {}
                None if names.is_empty() => {
                    return Err(bad(format!(
                        "the header {header} only counts at /topics/NAME/records: put that into \
                         each record of the body"
                    )));
                }
                None => {
                    let known = names.join(", hutong-");
                    return Err(bad(format!(
                        "there is no header {header}: this path takes hutong-{known}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Takes a parameter's bytes out.
    pub fn bytes(&mut self, name: &str) -> Option<Vec<u8>> {
        let at = self.0.iter().position(|(own, _)| *own == name)?;
        Some(self.0.swap_remove(at).1)
    }

    /// Takes a parameter out, and reads it with `parse`, whose error says what is wrong.
    pub fn parsed<T>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, Refusal> {
        let parsed = self.bytes(name).map(|bytes| parse(&String::from_utf8_lossy(&bytes)));
        parsed.transpose().map_err(|why| bad(format!("{name} can't be read: {why}")))
    }

    /// Takes a whole number out.
    pub fn number(
        &mut self,
        name: &str,
        allowed: RangeInclusive<usize>,
    ) -> Result<Option<usize>, Refusal> {
        self.parsed(name, |text| {
            let number = text.parse().ok().filter(|number| allowed.contains(number));
            number.ok_or_else(|| {
                format!("give a number from {} to {}", allowed.start(), allowed.end())
            })
        })
    }

    /// Takes the parameter `partition` out.
    pub fn partition(&mut self) -> Result<Option<i32>, Refusal> {
        Ok(self.number("partition", 0..=i32::MAX as usize)?.map(|number| number as i32))
    }

    fn add(&mut self, name: &'static str, value: Vec<u8>) -> Result<(), Refusal> {
        if self.0.iter().any(|(own, _)| *own == name) {
            return Err(bad(format!("{name} is given twice: leave one out")));
        }
        self.0.push((name, value));
        Ok(())
    }
}

/// The names and values of a query string, as bytes. A name without `=` has no value.
pub fn pairs(query: &[u8]) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
    let decode = |encoded: &[u8]| {
        let spaced = encoded.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte });
        Vec::from_iter(percent_decode(&Vec::from_iter(spaced)))
    };
    query.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()).map(move |pair| {
        match pair.iter().position(|byte| *byte == b'=') {
            Some(at) => (decode(&pair[..at]), Some(decode(&pair[at + 1..]))),
            None => (decode(pair), None),
        }
    })
}
