//! Reads the types of a schema and of the schemas that it refers to.
//!
//! It only fails if the bytes of a record can't be told from the text. Other registries hold
//! schemas that break further rules of Java's Avro, and their records must stay readable. The first
//! such flaw is noted, so that a new schema can be refused for it.

use std::collections::HashSet;
use std::sync::Arc;

use indexmap::{IndexMap, IndexSet};
use unicode_general_category::{GeneralCategory, get_general_category};

use super::layout;
use super::limits::NAME_BYTES_MAX;
use super::logical::Meaning;
use super::syntax::{self, Json, ObjectMembers, Unreadable, quote};
use super::text::java_number;
use super::types::{Enum, Field, FullName, Kind, Named, RecordType, Type, TypeId};
use crate::limits::{SCHEMA_BYTES_MAX, SCHEMA_DEPTH_MAX, SCHEMA_PARTS_MAX};
use crate::terms::{Invalid, Referenced};

/// The primitive types. Without attributes, each has its index here as its `TypeId`.
const PRIMITIVES: [Kind; 8] = [
    Kind::Null,
    Kind::Boolean,
    Kind::Int,
    Kind::Long,
    Kind::Float,
    Kind::Double,
    Kind::String,
    Kind::Bytes(Meaning::None),
];
/// The attributes that Avro defines for types. Where they mean nothing, they are dropped.
const OF_TYPES: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "items", "values", "size"];
const OF_FIELDS: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];
/// The largest array of Java, and so its largest `fixed`.
const FIXED_BYTES_MAX: i32 = i32::MAX - 8;

type Result<T> = std::result::Result<T, Invalid>;

pub struct Parsed {
    pub types: Vec<Type>,
    /// The type of a whole key or value.
    pub root: TypeId,
    /// The first rule of Java's Avro that the schema breaks, apart from those for defaults.
    pub flaw: Option<Invalid>,
}

/// What is known about a name that was used or defined.
struct KnownName {
    id: TypeId,
    is_defined: bool,
    /// Whether the end of its definition was reached.
    is_complete: bool,
}

struct Parser {
    types: Vec<Type>,
    names: IndexMap<FullName, KnownName>,
    no_namespace: Arc<str>,
    parts_left: usize,
    /// The bytes of namespaces that the stored text may add to names. They could fill the memory.
    added_bytes: usize,
    is_in_reference: bool,
    flaw: Option<Invalid>,
}

pub fn parse(text: &str, references: &[Referenced<'_>]) -> Result<Parsed> {
    let mut parser = Parser {
        types: PRIMITIVES.map(Type::plain).into(),
        names: IndexMap::new(),
        no_namespace: "".into(),
        parts_left: SCHEMA_PARTS_MAX,
        added_bytes: 0,
        is_in_reference: true,
        flaw: None,
    };
    let mut roots = Vec::new();
    for Referenced { name, text } in references {
        let in_reference = |why| Invalid(format!("in the reference {}, {why}", quote(name)));
        roots.push(parser.document(text).map_err(in_reference)?);
    }
    parser.is_in_reference = false;
    let root = parser.document(text)?;
    roots.push(root);
    let Parser { mut types, flaw, .. } = parser;
    layout::complete(&mut types, &roots).ok_or_else(too_deep)?;
    types.shrink_to_fit();
    Ok(Parsed { types, root, flaw })
}

/// Fails unless a stored text is within the limits, so that it can be read again.
pub fn check_stored(text: &str, referenced_bytes: usize) -> Result<()> {
    if text.len() + referenced_bytes > SCHEMA_BYTES_MAX {
        return Err(too_long());
    }
    syntax::read_schema(text, &mut { SCHEMA_PARTS_MAX }).map(drop).map_err(unreadable)
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<TypeId> {
        let json = syntax::read_schema(text, &mut self.parts_left).map_err(unreadable)?;
        let known_before = self.names.len();
        let root = self.add(&json, &self.no_namespace.clone())?;
        match self.names[known_before..].iter().find(|(_, known)| !known.is_defined) {
            Some((name, _)) => Err(Invalid(format!(
                "the type {} isn't defined: correct its name, define it, or add a reference to \
                 the schema that does",
                quote(&name.to_string())
            ))),
            None => Ok(root),
        }
    }

    /// Adds a type and those that are nested in it. The depth of the JSON bounds the recursion.
    fn add(&mut self, schema: &Json<'_>, namespace: &Arc<str>) -> Result<TypeId> {
        match (schema, schema.get("type")) {
            (Json::String(name), _) => self.find(name, namespace),
            (Json::Array(branches), _) => self.union(branches, namespace),
            (_, Some(Json::String(word))) => self.object(word, schema, namespace),
            (_, Some(inner)) => {
                self.note_flaw(|| {
                    "an object only wraps another type in its \"type\": write that type in its \
                     place"
                        .into()
                });
                self.add(inner, namespace)
            }
            (_, None) => Err(Invalid(format!(
                "{} is no type: write a name, an array for a union, or an object with \"type\"",
                schema.describe()
            ))),
        }
    }

    /// Finds a type by its name. Its definition may also follow later in the text.
    fn find(&mut self, text: &str, namespace: &Arc<str>) -> Result<TypeId> {
        if let Some(id) = primitive(text) {
            return Ok(id);
        }
        let name = self.full_name(text, namespace)?;
        let defined = |name: &FullName| self.names.get(name).filter(|known| known.is_defined);
        let id = if let Some(known) = defined(&name) {
            known.id
        } else if let Some(&KnownName { id, is_complete, .. }) =
            defined(&FullName::new(text, &self.no_namespace))
        {
            // Java also tries a name without a namespace, since 1.12 only among complete types.
            if !is_complete {
                self.note_flaw(|| {
                    format!(
                        "the record {} has no namespace, but uses itself inside one: give it a \
                         namespace",
                        quote(text)
                    )
                });
            }
            id
        } else {
            self.reserve(name).id
        };
        if text.starts_with('.') {
            self.note_flaw(|| format!("the name {} begins with a dot: remove it", quote(text)));
        }
        Ok(id)
    }

    /// Gives a name its place among the types, unless it has one.
    fn reserve(&mut self, name: FullName) -> &mut KnownName {
        self.names.entry(name).or_insert_with_key(|name| {
            let name = name.clone();
            let named = Named { name, doc: None, aliases: IndexSet::new(), is_referenced: false };
            self.types.push(Type { named: Some(named.into()), ..Type::plain(Kind::Null) });
            KnownName { id: self.types.len() - 1, is_defined: false, is_complete: false }
        })
    }

    fn push(&mut self, new: Type) -> TypeId {
        self.types.push(new);
        self.types.len() - 1
    }

    fn union(&mut self, branches: &[Json<'_>], namespace: &Arc<str>) -> Result<TypeId> {
        let branches = branches.iter().map(|branch| self.add(branch, namespace));
        let branches = branches.collect::<Result<Vec<_>>>()?;
        if let Some(flaw) = flaw_of_union(branches.iter().map(|branch| &self.types[*branch])) {
            self.note_flaw(|| flaw);
        }
        Ok(self.push(Type::plain(Kind::Union(branches))))
    }

    fn object(&mut self, word: &str, schema: &Json<'_>, namespace: &Arc<str>) -> Result<TypeId> {
        let mut inner =
            |key| self.add(required(schema, key, &format!("an Avro {word}"))?, namespace);
        let kind = match word {
            "record" | "error" | "enum" | "fixed" => return self.define(word, schema, namespace),
            "array" => Kind::Array(inner("items")?),
            "map" => Kind::Map(inner("values")?),
            "bytes" => Kind::Bytes(Meaning::of(schema, None)),
            _ => match PRIMITIVES.into_iter().find(|kind| kind.word() == word) {
                Some(kind) => kind,
                None => return self.find(word, namespace),
            },
        };
        let attributes = other_attributes(schema, |key| OF_TYPES.contains(&key));
        Ok(match primitive(word) {
            Some(id) if attributes.is_empty() => id,
            _ => self.push(Type { attributes, ..Type::plain(kind) }),
        })
    }

    /// Adds a record, an enum or a fixed type.
    fn define(&mut self, word: &str, schema: &Json<'_>, namespace: &Arc<str>) -> Result<TypeId> {
        let named = self.named(word, schema, namespace)?;
        let owner = format!("the {word} {}", quote(&named.name.local));
        // The name is known before the fields are read, because they may use it.
        let known = self.reserve(named.name.clone());
        let id = known.id;
        let is_first = !known.is_defined;
        known.is_defined = true;
        let kind = match word {
            "enum" => self.symbols(schema, &owner)?,
            "fixed" => fixed(schema, &owner)?,
            _ => self.record(word == "error", schema, &named.name.namespace, &owner)?,
        };
        self.names[&named.name].is_complete = true;
        let is_defined_by_avro =
            |key: &str| OF_TYPES.contains(&key) || word == "enum" && key == "default";
        let attributes = other_attributes(schema, is_defined_by_avro);
        let new = Type { kind, named: Some(named), attributes, is_empty: false };
        if is_first {
            self.types[id] = new;
        } else if !are_equal(&self.types, &self.types[id], &new) {
            // Two references can differ in this way, so it also counts inside a reference.
            self.flaw.get_or_insert(Invalid(format!(
                "{owner} is defined twice, in different ways: define it once, and then use its name"
            )));
            return Ok(self.push(new));
        }
        Ok(id)
    }

    fn named(&mut self, word: &str, schema: &Json<'_>, inside: &Arc<str>) -> Result<Box<Named>> {
        let own_namespace = schema.get("namespace").and_then(Json::as_str).map(Arc::from);
        let text = required_text(schema, "name", &format!("an Avro {word}"))?;
        let name = self.full_name(text, own_namespace.as_ref().unwrap_or(inside))?;
        self.check_name(&name.local, "the name");
        // The enclosing namespace was checked with the type that has it.
        if !name.namespace.is_empty() && !Arc::ptr_eq(&name.namespace, inside) {
            name.namespace
                .split('.')
                .for_each(|part| self.check_name(part, "the namespace's part"));
        }
        if name.namespace.is_empty() && primitive(&name.local).is_some() {
            return Err(Invalid(format!(
                "an Avro {word} is called \"{}\" like a primitive type: rename it",
                name.local
            )));
        }
        let mut aliases = IndexSet::new();
        for alias in self.aliases(schema, text) {
            let alias = self.full_name(&alias, &name.namespace)?;
            self.check_name(&alias.local, "the alias");
            aliases.insert(alias);
        }
        Ok(Box::new(Named { name, doc: doc(schema), aliases, is_referenced: self.is_in_reference }))
    }

    fn symbols(&mut self, schema: &Json<'_>, owner: &str) -> Result<Kind> {
        let mut symbols = IndexSet::new();
        for symbol in required_array(schema, "symbols", owner)? {
            let described = || format!("{owner} has the symbol {}", symbol.describe());
            let text = symbol.as_str();
            let text = text.ok_or_else(|| Invalid(format!("{}: write a string", described())))?;
            self.check_name(text, "the symbol");
            if !symbols.insert(text.to_owned()) {
                return Err(Invalid(format!("{} twice: remove one", described())));
            }
        }
        let default = schema.get("default").and_then(Json::as_str).map(String::from);
        if let Some(other) = default.as_ref().filter(|default| !symbols.contains(*default)) {
            self.note_flaw(|| {
                format!("{owner} has the default {}: use one of its symbols", quote(other))
            });
        }
        Ok(Kind::Enum(Box::new(Enum { symbols, default })))
    }

    fn record(
        &mut self,
        is_error: bool,
        schema: &Json<'_>,
        namespace: &Arc<str>,
        owner: &str,
    ) -> Result<Kind> {
        let listed = required_array(schema, "fields", owner)?;
        let mut fields = IndexMap::with_capacity(listed.len().min(SCHEMA_PARTS_MAX));
        let a_field = format!("a field of {owner}");
        for field in listed {
            let name = required_text(field, "name", &a_field)?;
            self.check_name(name, "the field's name");
            let of_type = field.get("type").ok_or_else(|| {
                Invalid(format!("the field {} of {owner} has no \"type\": add it", quote(name)))
            })?;
            let of_type = self.add(of_type, namespace)?;
            if fields.insert(name.to_owned(), self.field(name, of_type, field)).is_some() {
                return Err(Invalid(format!("{owner} has two fields {}: rename one", quote(name))));
            }
        }
        Ok(Kind::Record(Box::new(RecordType { is_error, fields, written: Vec::new() })))
    }

    fn field(&mut self, name: &str, of_type: TypeId, field: &Json<'_>) -> Field {
        let order = field.get("order").and_then(|order| {
            let text = order.as_str().unwrap_or_default();
            let mut words = ["ascending", "descending", "ignore"].into_iter();
            let known = words.find(|word| word.eq_ignore_ascii_case(text));
            if known.is_none() {
                self.note_flaw(|| {
                    let name = quote(name);
                    let order = order.describe();
                    format!(
                        "the field {name} has the order {order}: use ascending, descending or \
                         ignore"
                    )
                });
            }
            known.filter(|word| *word != "ascending")
        });
        // JSON has no NaN, so the default of a float may be a string.
        let is_float = matches!(self.types[of_type].kind, Kind::Float | Kind::Double);
        let default = field.get("default").map(|default| {
            let number = default.as_str().filter(|_| is_float).and_then(java_double);
            number.map_or_else(|| default.to_static(), java_number)
        });
        let attributes = other_attributes(field, |key| OF_FIELDS.contains(&key));
        let aliases = self.aliases(field, name);
        Field { of_type, doc: doc(field), default, order, aliases, attributes }
    }

    fn aliases(&mut self, schema: &Json<'_>, name: &str) -> IndexSet<String> {
        let Some(listed) = schema.get("aliases") else { return IndexSet::new() };
        let texts = listed.as_array().and_then(|aliases| {
            aliases.iter().map(|alias| alias.as_str().map(String::from)).collect()
        });
        texts.unwrap_or_else(|| {
            self.note_flaw(|| {
                format!("the aliases of {} aren't valid: write an array of strings", quote(name))
            });
            IndexSet::new()
        })
    }

    fn full_name(&mut self, text: &str, namespace: &Arc<str>) -> Result<FullName> {
        let name = FullName::new(text, namespace);
        if name.namespace.len().max(name.local.len()) > NAME_BYTES_MAX {
            return Err(Invalid(format!(
                "the name {} or its namespace has more than {NAME_BYTES_MAX} bytes: shorten it",
                quote(text)
            )));
        }
        self.added_bytes += if name.is_like_a_kind() { name.namespace.len() } else { 0 };
        if self.added_bytes > SCHEMA_BYTES_MAX { Err(too_long()) } else { Ok(name) }
    }

    fn check_name(&mut self, name: &str, what: &str) {
        if name.len() > NAME_BYTES_MAX || !is_valid_name(name) {
            self.note_flaw(|| {
                format!(
                    "{what} {} isn't valid in Avro: use up to {NAME_BYTES_MAX} letters, digits and \
                     underscores, and don't begin with a digit",
                    quote(name)
                )
            });
        }
    }

    /// A referenced schema is in the registry already, so its flaws don't count.
    fn note_flaw(&mut self, words: impl FnOnce() -> String) {
        if self.flaw.is_none() && !self.is_in_reference {
            self.flaw = Some(Invalid(words()));
        }
    }
}

fn primitive(word: &str) -> Option<TypeId> {
    PRIMITIVES.iter().position(|kind| kind.word() == word)
}

/// Java allows the letters and digits of any script, if one unit of UTF-16 holds them.
fn is_valid_name(name: &str) -> bool {
    use GeneralCategory::*;
    let is_valid = |(at, letter): (usize, char)| match get_general_category(letter) {
        _ if letter.len_utf16() > 1 => false,
        UppercaseLetter | LowercaseLetter | TitlecaseLetter | ModifierLetter | OtherLetter => true,
        DecimalNumber => at > 0,
        _ => letter == '_',
    };
    !name.is_empty() && name.char_indices().all(is_valid)
}

fn flaw_of_union<'a>(branches: impl Iterator<Item = &'a Type>) -> Option<String> {
    let mut seen = HashSet::new();
    for branch in branches {
        if matches!(branch.kind, Kind::Union(_)) {
            return Some("a union has a union as a branch: list all branches in one".into());
        }
        let tag = match branch.name() {
            Some(name) => (&*name.namespace, &*name.local),
            None => ("", branch.kind.word()),
        };
        if !seen.insert(tag) {
            return Some(format!(
                "a union has two branches {}: remove one, or put it into a record",
                quote(tag.1)
            ));
        }
    }
    None
}

fn fixed(schema: &Json<'_>, owner: &str) -> Result<Kind> {
    match required(schema, "size", owner)?.as_i32() {
        Some(size @ 0..=FIXED_BYTES_MAX) => {
            Ok(Kind::Fixed(size as usize, Meaning::of(schema, Some(size as usize))))
        }
        _ => Err(Invalid(format!("the size of {owner} isn't valid: write a number of bytes"))),
    }
}

/// Whether a second definition repeats the first one. As in Java, docs and aliases don't count.
fn are_equal(types: &[Type], first: &Type, second: &Type) -> bool {
    // Named types inside are equal if they were merged when they were read.
    let same = |one: &TypeId, other: &TypeId| {
        let first = &types[*one];
        let second = &types[*other];
        one == other
            || first.named.is_none() && second.named.is_none() && are_equal(types, first, second)
    };
    let is_same_kind = match (&first.kind, &second.kind) {
        (Kind::Fixed(one, _), Kind::Fixed(other, _)) => one == other,
        (Kind::Enum(one), Kind::Enum(other)) => one.symbols.iter().eq(&other.symbols),
        (Kind::Array(one), Kind::Array(other)) | (Kind::Map(one), Kind::Map(other)) => {
            same(one, other)
        }
        (Kind::Union(one), Kind::Union(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one, other))
        }
        (Kind::Record(one), Kind::Record(other)) => {
            one.fields.keys().eq(other.fields.keys())
                && one.fields.values().zip(other.fields.values()).all(|(one, other)| {
                    same(&one.of_type, &other.of_type)
                        && (&one.default, one.order) == (&other.default, other.order)
                        && are_equal_attributes(&one.attributes, &other.attributes)
                })
        }
        (one, other) => one.word() == other.word(),
    };
    is_same_kind && are_equal_attributes(&first.attributes, &second.attributes)
}

fn are_equal_attributes<'a>(one: &'a ObjectMembers<'a>, other: &'a ObjectMembers<'a>) -> bool {
    let by_name = |members: &'a ObjectMembers<'a>| {
        members.iter().map(|(key, value)| (key, value)).collect::<IndexMap<_, _>>()
    };
    one.len() == other.len() && by_name(one) == by_name(other)
}

fn other_attributes(schema: &Json<'_>, is_known: impl Fn(&str) -> bool) -> ObjectMembers<'static> {
    let Json::Object(members) = schema else { return Vec::new() };
    let others = members.iter().filter(|(key, _)| !is_known(key));
    others.map(|(key, value)| (key.to_string().into(), value.to_static())).collect()
}

fn doc(schema: &Json<'_>) -> Option<String> {
    schema.get("doc")?.as_str().map(String::from)
}

/// Reads a number as Java's `Double.parseDouble` does, except in hexadecimal.
fn java_double(text: &str) -> Option<f64> {
    let text = text.trim_matches(|letter| letter <= ' ');
    if matches!(text.strip_prefix(['+', '-']).unwrap_or(text), "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    number.parse().ok().filter(|_| number.contains(|letter: char| letter.is_ascii_digit()))
}

fn required<'a>(schema: &'a Json<'a>, key: &str, owner: &str) -> Result<&'a Json<'a>> {
    schema.get(key).ok_or_else(|| Invalid(format!("{owner} has no \"{key}\": add it")))
}

fn required_text<'a>(schema: &'a Json<'a>, key: &str, owner: &str) -> Result<&'a str> {
    let text = required(schema, key, owner)?.as_str();
    text.ok_or_else(|| Invalid(format!("the \"{key}\" of {owner} isn't valid: write a string")))
}

fn required_array<'a>(schema: &'a Json<'a>, key: &str, owner: &str) -> Result<&'a [Json<'a>]> {
    let items = required(schema, key, owner)?.as_array();
    items.ok_or_else(|| Invalid(format!("the \"{key}\" of {owner} aren't valid: write an array")))
}

fn unreadable(why: Unreadable) -> Invalid {
    match why {
        Unreadable::Syntax(what) => {
            Invalid(format!("the schema isn't JSON, which an Avro schema must be: {what}"))
        }
        Unreadable::TooDeep => too_deep(),
        Unreadable::TooManyParts => Invalid(format!(
            "the schema and its references have more than {SCHEMA_PARTS_MAX} objects and arrays: \
             remove unused types"
        )),
    }
}

fn too_deep() -> Invalid {
    Invalid(format!(
        "the schema's definitions are nested more than {SCHEMA_DEPTH_MAX} levels deep: move inner \
         types into a schema of their own, and refer to it"
    ))
}

fn too_long() -> Invalid {
    Invalid(format!(
        "as they are stored, the schema and its references have more than {SCHEMA_BYTES_MAX} \
         bytes: remove unused types or long comments"
    ))
}
