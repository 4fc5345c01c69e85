//! The messages of `google.protobuf` that have a form of their own in JSON:
//! <https://protobuf.dev/programming-guides/json/>.

use prost::Message;
use prost_types::field_descriptor_proto::Type;
use prost_types::{Duration, FieldMask, Timestamp};

use super::descriptor::camel_case;
use super::types::{EnumType, MessageType};

/// The key of an `Any` that holds the URL of the payload's type.
pub const TYPE_KEY: &str = "@type";
/// The key of an `Any` that holds a payload which isn't an object in JSON.
pub const VALUE_KEY: &str = "value";
/// The key of an `Any` that holds the payload in Base64, if the schema can't decode it. The
/// standard has no form for that, although schemas seldom import all that an `Any` may hold.
pub const BYTES_KEY: &str = "@bytes";

/// The seconds from the year 1 to the year 9999.
const TIMESTAMP_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;

#[derive(Clone, Copy, PartialEq)]
pub enum JsonForm {
    /// An object with the fields.
    Plain,
    /// The value of its only field: a wrapper, `Struct` or `ListValue`.
    Unwrapped,
    /// `Value`, which is any JSON: the value of the one field that is set.
    Value,
    Any,
    Text(TextForm),
}

#[derive(Clone, Copy, PartialEq)]
pub enum TextForm {
    Timestamp,
    Duration,
    FieldMask,
}

impl JsonForm {
    pub fn of(message: &MessageType) -> JsonForm {
        use Type::{Bool, Bytes, Double, Enum, Float, Int32, Int64, Message, String};
        let Some(name) = message.name.strip_prefix("google.protobuf.") else {
            return JsonForm::Plain;
        };
        let (form, kinds): (JsonForm, &[Type]) = match name {
            "Any" => (JsonForm::Any, &[String, Bytes]),
            "Timestamp" => (JsonForm::Text(TextForm::Timestamp), &[Int64, Int32]),
            "Duration" => (JsonForm::Text(TextForm::Duration), &[Int64, Int32]),
            "FieldMask" => (JsonForm::Text(TextForm::FieldMask), &[String]),
            "Value" => (JsonForm::Value, &[Enum, Double, String, Bool, Message, Message]),
            "Struct" | "ListValue" => (JsonForm::Unwrapped, &[Message]),
            "BoolValue" => (JsonForm::Unwrapped, &[Bool]),
            "BytesValue" => (JsonForm::Unwrapped, &[Bytes]),
            "DoubleValue" => (JsonForm::Unwrapped, &[Double]),
            "FloatValue" => (JsonForm::Unwrapped, &[Float]),
            "Int32Value" => (JsonForm::Unwrapped, &[Int32]),
            "Int64Value" => (JsonForm::Unwrapped, &[Int64]),
            "StringValue" => (JsonForm::Unwrapped, &[String]),
            "UInt32Value" => (JsonForm::Unwrapped, &[Type::Uint32]),
            "UInt64Value" => (JsonForm::Unwrapped, &[Type::Uint64]),
            _ => return JsonForm::Plain,
        };
        // A schema may declare something else under these names.
        let is_list = matches!(name, "FieldMask" | "Struct" | "ListValue");
        let fields = message.fields.iter();
        let found = fields.map(|field| (field.number, field.kind, field.is_repeated()));
        let expected = (1..).zip(kinds).map(|(number, kind)| (number, *kind, is_list));
        if found.eq(expected) && message.required_count == 0 { form } else { JsonForm::Plain }
    }
}

/// Whether the value 0 of this enum is `null` in JSON.
pub fn is_null_value(declared: &EnumType) -> bool {
    declared.name == "google.protobuf.NullValue"
}

/// The full name of a type, from its URL in an `Any`.
pub fn type_name(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}

impl TextForm {
    /// The text for a message, unless it is out of range, or the text would mean another message.
    pub fn print(self, message: &[u8]) -> Option<String> {
        let (text, encoded) = match self {
            TextForm::Timestamp => {
                let time = Timestamp::decode(message).ok().filter(is_in_calendar)?;
                (time.to_string(), time.encode_to_vec())
            }
            TextForm::Duration => {
                let span = Duration::decode(message).ok().filter(is_in_range)?;
                (span.to_string(), span.encode_to_vec())
            }
            TextForm::FieldMask => {
                let mask = FieldMask::decode(message).ok()?;
                (camel_case(&mask.paths.join(",")), mask.encode_to_vec())
            }
        };
        (self.parse(&text)? == encoded).then_some(text)
    }

    pub fn parse(self, text: &str) -> Option<Vec<u8>> {
        Some(match self {
            TextForm::Timestamp => {
                // The library would also take years of any length.
                text.get(4..5).filter(|after_year| *after_year == "-")?;
                text.parse().ok().filter(is_in_calendar)?.encode_to_vec()
            }
            TextForm::Duration => text.parse().ok().filter(is_in_range)?.encode_to_vec(),
            TextForm::FieldMask => {
                let paths = text.split(',').filter(|path| !path.is_empty());
                FieldMask { paths: paths.map(snake_case).collect() }.encode_to_vec()
            }
        })
    }

    /// What the text must look like.
    pub fn example(self) -> &'static str {
        match self {
            TextForm::Timestamp => "a time such as \"2026-01-31T12:00:00Z\"",
            TextForm::Duration => "a duration such as \"1.5s\"",
            TextForm::FieldMask => "paths such as \"id,address.zipCode\"",
        }
    }
}

fn is_in_calendar(time: &Timestamp) -> bool {
    TIMESTAMP_SECONDS.contains(&time.seconds)
}

fn is_in_range(span: &Duration) -> bool {
    span.seconds.unsigned_abs() <= DURATION_SECONDS_MAX
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        snake.extend(letter.is_ascii_uppercase().then_some('_'));
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
