//! Reads the endpoint's answer to a request.
//!
//! An answer that can't be read makes the worker post its job again, which may already be done. So
//! each form that RFC 9112 tells a client to take is read here. `httparse` parses the head.

use std::io::{self, BufRead, Read};
use std::time::Duration;

use ureq::http::{HeaderMap, HeaderName, HeaderValue};

use super::retry_after;
use hutong_client::records::now_ms;

/// The largest head of an answer, and the longest line around the chunks of its body.
const HEAD_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub struct EndpointAnswer {
    pub status: u16,
    pub retry_after: Option<Duration>,
    /// Whether the answer was read to its end, and the server takes another request behind it.
    pub keeps_connection: bool,
}

impl EndpointAnswer {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

/// The status line and the headers of an answer.
struct Head {
    status: u16,
    is_http10: bool,
    headers: HeaderMap,
}

/// How the end of an answer's body is found (RFC 9112, section 6.3).
enum Framing {
    Length(u64),
    Chunked,
    UntilClosed,
}

/// Reads an answer. A 2xx status is only a success if the whole body arrives (RFC 9112, section 8),
/// since an application may send its status first, and then do the work. The body of any other
/// answer isn't waited for.
pub fn read(from: &mut impl BufRead) -> io::Result<EndpointAnswer> {
    let mut head = Head::read(from)?;
    // These statuses only announce the answer. After 101, no more HTTP follows.
    while matches!(head.status, 100 | 102..200) {
        head = Head::read(from)?;
    }
    let retry_after = retry_after::pause(&head.headers, now_ms() / 1000);
    let mut answer = EndpointAnswer { status: head.status, retry_after, keeps_connection: false };
    let is_at_end = match answer.is_success() {
        true => skip_body(from, head.framing()?)?,
        false => matches!(head.framing(), Ok(Framing::Length(0))),
    };
    let has = |option: &str| head.list("connection").any(|item| item == option);
    answer.keeps_connection = is_at_end && !has("close") && (!head.is_http10 || has("keep-alive"));
    Ok(answer)
}

impl Head {
    fn read(from: &mut impl BufRead) -> io::Result<Head> {
        let mut bytes = Vec::new();
        let mut lines = 0;
        loop {
            let line = read_line(from, HEAD_BYTES_MAX - bytes.len())?;
            bytes.extend(&line);
            if !is_blank(&line) {
                lines += 1;
            } else if lines > 0 {
                return Head::parse(&bytes, lines);
            }
        }
    }

    fn parse(bytes: &[u8], lines: usize) -> io::Result<Head> {
        let mut fields = vec![httparse::EMPTY_HEADER; lines];
        let mut parsed = httparse::Response::new(&mut fields);
        let status = httparse::ParserConfig::default()
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .allow_multiple_spaces_in_response_status_delimiters(true)
            .ignore_invalid_headers_in_responses(true)
            .parse_response(&mut parsed, bytes)
            .map_err(|error| io::Error::other(format!("it isn't HTTP/1.1 ({error})")))?;
        let code = parsed.code.filter(|_| status.is_complete());
        let status = code.ok_or_else(|| io::Error::other("its head is malformed"))?;
        let mut headers = HeaderMap::new();
        for field in parsed.headers.iter() {
            // A header that is folded over several lines has spaces in place of its line breaks.
            let unfold = |byte: &u8| if b"\r\n".contains(byte) { b' ' } else { *byte };
            let value = HeaderValue::from_bytes(&Vec::from_iter(field.value.iter().map(unfold)));
            if let (Ok(name), Ok(value)) = (HeaderName::try_from(field.name), value) {
                headers.try_append(name, value).map_err(io::Error::other)?;
            }
        }
        Ok(Head { status, is_http10: parsed.version == Some(0), headers })
    }

    /// The items of a header that is a list with commas, in lower case.
    fn list(&self, name: &'static str) -> impl Iterator<Item = String> {
        let values = self.headers.get_all(name).into_iter();
        let items = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
        let items = items.map(|item| String::from_utf8_lossy(item.trim_ascii()).to_lowercase());
        items.filter(|item| !item.is_empty())
    }

    fn framing(&self) -> io::Result<Framing> {
        if matches!(self.status, 204 | 304) {
            return Ok(Framing::Length(0));
        }
        match self.list("transfer-encoding").last().as_deref() {
            _ if self.is_http10 => {}
            Some("chunked") => return Ok(Framing::Chunked),
            None | Some("identity") => {}
            Some(_) => return Ok(Framing::UntilClosed),
        }
        let mut lengths = self.list("content-length").map(|length| length.parse().ok());
        match lengths.next() {
            None => Ok(Framing::UntilClosed),
            Some(Some(first)) if lengths.all(|length| length == Some(first)) => {
                Ok(Framing::Length(first))
            }
            Some(_) => Err(io::Error::other("its Content-Length is invalid")),
        }
    }
}

/// Reads a body to its end. Returns whether another answer could follow it.
fn skip_body(from: &mut impl BufRead, framing: Framing) -> io::Result<bool> {
    match framing {
        Framing::Length(bytes) => skip(from, bytes).map(|()| true),
        Framing::UntilClosed => io::copy(from, &mut io::sink()).map(|_| false),
        Framing::Chunked => {
            while skip_chunk(from)? > 0 {}
            // The body is complete with its empty chunk, even if the trailers behind it break off.
            loop {
                match read_line(from, HEAD_BYTES_MAX) {
                    Ok(line) if is_blank(&line) => return Ok(true),
                    Ok(_) => {}
                    Err(_) => return Ok(false),
                }
            }
        }
    }
}

/// Reads a chunk, and returns its size. Its extensions are ignored.
fn skip_chunk(from: &mut impl BufRead) -> io::Result<u64> {
    let malformed = || io::Error::other("a chunk of its body is malformed");
    let line = read_line(from, HEAD_BYTES_MAX)?;
    let digits = line.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    let size =
        u64::from_str_radix(&String::from_utf8_lossy(digits), 16).map_err(|_| malformed())?;
    if size > 0 {
        skip(from, size)?;
        if !is_blank(&read_line(from, HEAD_BYTES_MAX)?) {
            return Err(malformed());
        }
    }
    Ok(size)
}

fn skip(from: &mut impl BufRead, bytes: u64) -> io::Result<()> {
    let skipped = io::copy(&mut from.take(bytes), &mut io::sink())?;
    if skipped == bytes { Ok(()) } else { Err(closed_early()) }
}

/// Reads a line together with its line break.
fn read_line(from: &mut impl BufRead, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    from.take(bytes_max as u64).read_until(b'\n', &mut line)?;
    match line.last() {
        Some(b'\n') => Ok(line),
        _ if line.len() == bytes_max => Err(io::Error::other("its headers have more than 1MiB")),
        _ => Err(closed_early()),
    }
}

fn is_blank(line: &[u8]) -> bool {
    matches!(line, b"\r\n" | b"\n")
}

fn closed_early() -> io::Error {
    io::Error::other("it has closed the connection")
}

#[cfg(test)]
mod tests {
    use super::*;

    const OK: &str = "HTTP/1.1 200 OK\r\n";
    const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

    #[test]
    fn each_valid_form_of_a_success_is_read_to_its_end_and_no_further() {
        let long = "a".repeat(100_000);
        for text in [
            format!("{OK}Content-Length: 2\r\n\r\nok"),
            format!("{OK}Policy: a;\r\n b\r\nContent-Length:\r\n\t2\r\n\r\nok"),
            format!("{OK}Content-Length: 2, 2\r\ncontent-length: 2\r\n\r\nok"),
            format!("{OK}{}Content-Length: 0\r\n\r\n", "Set-Cookie: a=b\r\n".repeat(500)),
            format!("{OK}Link: {long}\r\nName: é\r\nno header\r\nContent-Length : 0\r\n\r\n"),
            "\r\nHTTP/1.1 200\nContent-Length: 0\n\n".into(),
            "HTTP/1.1 204 Done\r\nContent-Length: 9\r\n\r\n".into(),
            "HTTP/1.0 200 OK\r\nConnection: Keep-Alive\r\nContent-Length: 0\r\n\r\n".into(),
            format!("HTTP/1.1 100 Go\r\n\r\nHTTP/1.1 103 Hint\r\nA: b\r\n\r\n{CHUNKED}0\r\n\r\n"),
            format!("{CHUNKED}2 ;signature=\"{long}\"\r\nok\r\n0;last\r\n\r\n"),
            format!("{CHUNKED}{}A\r\n0123456789\r\n000\r\nSum: 1\r\n\r\n", "0".repeat(30)),
            format!("{OK}Content-Length: 1\r\nTransfer-Encoding: gzip, Chunked\r\n\r\n0\r\n\r\n"),
        ] {
            let both = text.clone() + "next";
            let mut rest = both.as_bytes();
            let answer = read(&mut rest).unwrap_or_else(|error| panic!("{text:.200}: {error}"));
            assert!(answer.is_success() && answer.keeps_connection, "{text:.200}");
            assert_eq!(rest, b"next", "{text:.200}");
        }
    }

    #[test]
    fn some_answers_are_the_last_of_their_connection() {
        for (text, status) in [
            (format!("{OK}\r\nuntil the end"), 200),
            (format!("{OK}Transfer-Encoding: gzip\r\nContent-Length: 99\r\n\r\nends"), 200),
            (format!("{OK}Connection: a, Close\r\nContent-Length: 0\r\n\r\n"), 200),
            ("HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n".into(), 200),
            (format!("{CHUNKED}0\r\n"), 200),
            ("HTTP/1.1 429 Wait\r\nContent-Length: 99\r\n\r\n".into(), 429),
            ("HTTP/1.1 429 Wait\r\nContent-Length: x\r\n\r\n".into(), 429),
            ("HTTP/1.1 101 Other\r\n\r\n".into(), 101),
        ] {
            let answer = read(&mut text.as_bytes()).unwrap();
            assert_eq!((answer.status, answer.keeps_connection), (status, false), "{text}");
        }
    }

    #[test]
    fn a_success_that_breaks_off_or_is_malformed_is_an_error() {
        let whole =
            [format!("{OK}Content-Length: 2\r\n\r\nok"), format!("{CHUNKED}2\r\nok\r\n0\r\n")];
        let cuts = whole.iter().flat_map(|text| (0..text.len()).map(|at| text[..at].to_owned()));
        for text in cuts.chain([
            format!("{OK}Content-Length: 1, 2\r\n\r\nok"),
            format!("{CHUNKED}1\r\nok\r\n0\r\n\r\n"),
            format!("{CHUNKED}x\r\n\r\n"),
            format!("{OK}A: {}\r\n\r\n", "a".repeat(HEAD_BYTES_MAX)),
            "SSH-2.0\r\n\r\n".into(),
        ]) {
            assert!(read(&mut text.as_bytes()).is_err(), "{text:.200}");
        }
    }
}
