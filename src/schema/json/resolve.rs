//! Finds what a `$ref` points to. It only looks in the schema and its references: a URI is a name
//! here, and nothing is ever read from a file or the network.

use std::collections::{BTreeMap, HashMap};
use std::ptr;

use jsonschema::{Draft, uri};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::limits::URI_BYTES_MAX;
use super::words::{below, short};
use crate::limits::SCHEMA_PARTS_MAX;
use crate::terms::Invalid;

/// What relative names are resolved against, if no `$id` says otherwise.
const BASE: &str = "json-schema:///";

/// The name under which `$recursiveAnchor` is kept among the dynamic anchors.
const RECURSIVE_ANCHOR: &str = "";

/// A subschema in its text.
#[derive(Clone)]
pub struct Spot<'a> {
    pub value: &'a Value,
    /// The index of the innermost resource that it lies in.
    pub resource: usize,
    pub path: String,
}

/// A whole text, or a subschema with a `$id`.
pub struct Resource<'a> {
    root: Spot<'a>,
    /// The index of its text. The references come first, each before its users.
    document: usize,
    uri: String,
    pub draft: Draft,
    anchors: HashMap<&'a str, Spot<'a>>,
    pub dynamic_anchors: BTreeMap<&'a str, Spot<'a>>,
}

#[derive(Default)]
pub struct Resolver<'a> {
    pub resources: Vec<Resource<'a>>,
    /// The resources by their URI and their document, since two references may have one name.
    by_uri: BTreeMap<(String, usize), usize>,
    by_address: HashMap<*const Value, usize>,
    names: usize,
}

impl<'a> Resolver<'a> {
    /// Notes the names in a schema and its references, and returns the schema's root with them.
    pub fn new(
        schema: &'a Value,
        references: &'a [(&str, Value)],
    ) -> Result<(Resolver<'a>, Spot<'a>), Invalid> {
        let mut resolver = Resolver::default();
        let draft = draft_of(schema, Draft::Draft7);
        let root = resolver.add_document(references.len(), "", schema, draft)?;
        let root_uri = resolver.resources[root.resource].uri.clone();
        for (document, (name, value)) in references.iter().enumerate() {
            let name = split(name).0;
            let resource = resolver.add_document(document, name, value, draft)?.resource;
            resolver.by_uri.entry((join(&root_uri, name), document)).or_insert(resource);
        }
        Ok((resolver, root))
    }

    fn add_document(
        &mut self,
        document: usize,
        name: &str,
        value: &'a Value,
        draft: Draft,
    ) -> Result<Spot<'a>, Invalid> {
        let uri = join(BASE, name);
        let mut root = Spot { value, resource: 0, path: format!("{}#", short(name)) };
        self.add_resource(&mut root, document, uri.clone(), draft)?;
        self.note_names(&mut root)?;
        self.by_uri.insert((uri, document), root.resource);
        Ok(root)
    }

    fn add_resource(
        &mut self,
        spot: &mut Spot<'a>,
        document: usize,
        uri: String,
        outer_draft: Draft,
    ) -> Result<(), Invalid> {
        if uri.len() > URI_BYTES_MAX {
            let path = &spot.path;
            return Err(Invalid(format!(
                "the URI of {path} is longer than {URI_BYTES_MAX} bytes: shorten its $id or name"
            )));
        }
        spot.resource = self.resources.len();
        self.by_uri.entry((uri.clone(), document)).or_insert(spot.resource);
        self.by_address.insert(ptr::from_ref(spot.value), spot.resource);
        self.resources.push(Resource {
            root: spot.clone(),
            document,
            uri,
            draft: draft_of(spot.value, outer_draft),
            anchors: HashMap::new(),
            dynamic_anchors: BTreeMap::new(),
        });
        Ok(())
    }

    /// Notes the `$id`s and anchors of a subschema and of all below it.
    fn note_names(&mut self, spot: &mut Spot<'a>) -> Result<(), Invalid> {
        let Some(object) = spot.value.as_object() else { return Ok(()) };
        self.note_own_names(spot)?;
        for (keyword, value) in object {
            let is_data = matches!(&**keyword, "enum" | "const" | "default" | "examples");
            if is_data || !value.is_object() && !value.is_array() {
                continue;
            }
            let path = below(&spot.path, keyword);
            let mut visit =
                |value, path| self.note_names(&mut Spot { value, resource: spot.resource, path });
            match value {
                Value::Array(items) => {
                    for (at, item) in items.iter().enumerate().filter(|(_, item)| item.is_object())
                    {
                        visit(item, below(&path, &at.to_string()))?;
                    }
                }
                Value::Object(members) if has_named_subschemas(keyword) => {
                    for (name, member) in members {
                        visit(member, below(&path, name))?;
                    }
                }
                _ => visit(value, path)?,
            }
        }
        Ok(())
    }

    fn note_own_names(&mut self, spot: &mut Spot<'a>) -> Result<(), Invalid> {
        let value = spot.value;
        let text = |keyword: &str| value.get(keyword).and_then(Value::as_str);
        let Resource { document, draft, ref uri, .. } = self.resources[spot.resource];
        let id = text(draft.id_keyword());
        let (name, anchor) = split(id.unwrap_or_default());
        // Up to draft 7, nothing counts beside a `$ref`. But a root's `$id` is meant as its name.
        let is_hidden = draft <= Draft::Draft7
            && value.get("$ref").is_some()
            && !self.by_address.contains_key(&ptr::from_ref(value));
        if !name.is_empty() && !is_hidden {
            let uri = join(uri, name);
            if uri != self.resources[spot.resource].uri {
                self.add_resource(spot, document, uri, draft)?;
            }
        }
        let resource = &mut self.resources[spot.resource];
        let is_recursive = value.get("$recursiveAnchor") == Some(&Value::Bool(true))
            && ptr::eq(value, resource.root.value);
        let dynamic = text("$dynamicAnchor").or(is_recursive.then_some(RECURSIVE_ANCHOR));
        let anchors = [id.map(|_| anchor), text("$anchor"), dynamic];
        for anchor in anchors.into_iter().flatten() {
            resource.anchors.entry(anchor).or_insert_with(|| spot.clone());
        }
        resource.dynamic_anchors.extend(dynamic.map(|anchor| (anchor, spot.clone())));
        self.names += usize::from(anchors.iter().any(Option::is_some));
        if self.names > SCHEMA_PARTS_MAX {
            return Err(Invalid(format!(
                "the schema has more than {SCHEMA_PARTS_MAX} ids and anchors: split it"
            )));
        }
        Ok(())
    }

    /// The spot of a value that lies directly in `outer`.
    pub fn inside(&self, outer: &Spot<'a>, segment: &str, value: &'a Value) -> Spot<'a> {
        let resource = self.by_address.get(&ptr::from_ref(value)).unwrap_or(&outer.resource);
        Spot { value, resource: *resource, path: below(&outer.path, segment) }
    }

    /// What a reference points to. An error continues a sentence about the reference.
    pub fn find(&self, from: &Spot<'a>, reference: &str) -> Result<Spot<'a>, &'static str> {
        let (name, fragment) = split(reference);
        let mut resource = &self.resources[from.resource];
        if !name.is_empty() {
            let named = |base: &str| {
                let uri = join(base, name);
                self.by_uri.range((uri.clone(), 0)..=(uri, resource.document)).next_back()
            };
            // A reference may have been given the name that the `$ref` spells, whatever the base.
            let (_, index) = named(&resource.uri).or_else(|| named(BASE)).ok_or(
                "names no reference of the schema, and files and URLs aren't read: register what \
                 it points to, and list that among the references under this name",
            )?;
            resource = &self.resources[*index];
        }
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        let found = match fragment.strip_prefix('/') {
            Some(pointer) => pointer.split('/').try_fold(resource.root.clone(), |spot, segment| {
                let segment = segment.replace("~1", "/").replace("~0", "~");
                let value = match spot.value {
                    Value::Array(items) => items.get(segment.parse::<usize>().ok()?),
                    other => other.get(&segment),
                };
                Some(self.inside(&spot, &segment, value?))
            }),
            None if fragment.is_empty() => Some(resource.root.clone()),
            None => resource.anchors.get(&*fragment).cloned(),
        };
        found.ok_or("points to nothing: correct what follows its #")
    }
}

/// The part of a URI before its `#`, and the part after it.
pub fn split(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves a name against a base. A name that is no URI, as with spaces, stays as it is.
fn join(base: &str, name: &str) -> String {
    let joined = uri::from_str(base).and_then(|base| uri::resolve_against(&base.borrow(), name));
    joined.map_or_else(|_| name.into(), |uri| uri.as_str().into())
}

/// The draft that a schema names in `$schema`, if that is a known one.
fn draft_of(schema: &Value, default: Draft) -> Draft {
    let is_versionless = |uri: &str| split(uri).0.ends_with("json-schema.org/schema");
    match schema.get("$schema").and_then(Value::as_str) {
        Some(uri) if !is_versionless(uri) && Draft::from_schema_uri(uri) != Draft::Unknown => {
            Draft::from_schema_uri(uri)
        }
        _ => default,
    }
}

fn has_named_subschemas(keyword: &str) -> bool {
    matches!(
        keyword,
        "properties"
            | "patternProperties"
            | "definitions"
            | "$defs"
            | "dependencies"
            | "dependentSchemas"
    )
}
