//! `--decode`: turns the keys and values that name a schema into JSON.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Error, Result, anyhow};

use crate::complain;
use crate::output::human_plural;
use crate::registry::Remote;
use crate::schema::names::EncodedParts;
use hutong_client::json::print::DecodedField;
use hutong_client::records::Record;
use hutong_client::records::retry::RetryTimeout;
use hutong_client::registry::{
    Cache, Decoded, Decoder, Failure, Subjects, field_of, name_in_words,
};
use hutong_schema::registry::subject::DEFAULT_CONTEXT;
use hutong_schema::wire::Part;

/// So many fields that stay undecoded get a warning of their own. After them, each power of ten
/// does.
const WARNINGS: u64 = 10;

/// The context of an error about a record that wasn't printed. All records before it can be.
#[derive(Debug, thiserror::Error)]
#[error("can't decode the {word} at offset {offset} of partition {partition} of topic {topic}")]
pub struct Undecoded {
    /// The word for the record's part.
    word: &'static str,
    topic: String,
    partition: i32,
    pub offset: i64,
}

/// Decodes the records of all threads of a consumer.
pub struct Decoding {
    remote: Remote,
    cache: Cache,
    /// By topic.
    subjects: BTreeMap<String, Subjects>,
    parts: EncodedParts,
    keeps_undecodable: bool,
    retry_timeout: RetryTimeout,
    undecodable: AtomicU64,
}

impl Decoding {
    /// With `keeps_undecodable`, a field that can't be decoded only causes a warning.
    pub fn new(
        remote: Remote,
        subjects: BTreeMap<String, Subjects>,
        parts: EncodedParts,
        keeps_undecodable: bool,
        retry_timeout: RetryTimeout,
    ) -> Decoding {
        let (cache, undecodable) = Default::default();
        Decoding { remote, cache, subjects, parts, keeps_undecodable, retry_timeout, undecodable }
    }

    /// A key or a value as JSON. Returns `None` if the field is to be printed as it is.
    ///
    /// # Errors
    /// The reason, with [`Undecoded`] as its context.
    pub fn decode(
        &self,
        part: Part,
        (topic, partition): (&str, i32),
        record: &Record<'_>,
    ) -> Result<Option<DecodedField>> {
        if !self.parts.has(part) || field_of(record, part).is_none() {
            return Ok(None);
        }
        let word = part.word();
        let offset = record.offset;
        let place = || Undecoded { word, topic: topic.into(), partition, offset };
        let context = self.subjects.get(topic).map_or(DEFAULT_CONTEXT, |own| own.context(part));
        let attempt = || self.attempt(context, part, record);
        let why = match self.retry_timeout.retry(attempt).with_context(place)? {
            Some(Decoded { name, json: Ok(json) }) => {
                return Ok(Some(DecodedField { name, json: json.text }));
            }
            Some(Decoded { json: Err(failure @ Failure::Refused { status: 401, .. }), .. }) => {
                return Err(Error::new(failure).context(place()));
            }
            Some(Decoded { name, json: Err(why) }) => {
                format!("schema {}: {why}", name_in_words(name))
            }
            None if self.parts.is_optional(part) => return Ok(None),
            None => "it names no schema".to_owned(),
        };
        if !self.keeps_undecodable {
            let keys = if self.parts.is_optional(part) { "--decode=value or " } else { "" };
            let cure = format!("{keys}--keep-undecodable prints it is");
            return Err(anyhow!("{why}; {cure}").context(place()));
        }
        self.warn(&place(), &why);
        Ok(None)
    }

    /// Fails if the registry is away. That says nothing about the record, so it is asked again.
    fn attempt(&self, context: &str, part: Part, record: &Record<'_>) -> Result<Option<Decoded>> {
        // A decoder that has met unknown ids stops asking. Here, each record must be tried.
        match Decoder::new(self.remote.registry(), &self.cache).decode(context, part, record) {
            Some(Decoded { name, json: Err(failure) }) if failure.may_pass() => {
                self.cache.forget(context, name);
                Err(failure.into())
            }
            decoded => Ok(decoded),
        }
    }

    fn warn(&self, place: &Undecoded, why: &str) {
        let count = self.undecodable.fetch_add(1, Ordering::Relaxed) + 1;
        if count < WARNINGS {
            complain(&format!("{place}: {why}"));
        } else if count == 10_u64.pow(count.ilog10()) {
            complain(&format!("{place}: {why}; that makes {count}, and most others go unnamed"));
        }
    }

    /// Says how many fields were printed as they are, although they should have been decoded.
    pub fn tell_total(&self) {
        let count = self.undecodable.load(Ordering::Relaxed);
        if count > 0 {
            complain(&format!("{} couldn't be decoded", human_plural(count, "field")));
        }
    }
}
