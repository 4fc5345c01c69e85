//! Finds a file's imports among its references and the built-in files, and resolves all names.
//! Nothing else can be imported, so a schema can't make a node read a file.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use prost_reflect::DescriptorPool;

use super::builtin;
use super::descriptor::File;
use super::limits::EXTENSIONS_MAX;
use super::options::{self, ALLOW_ALIAS};
use super::scan::PartCounter;
use super::source::{CURE, ProtoSource};
use super::types::Types;
use crate::terms::{Invalid, Referenced};

/// The linker's name for the schema's own file. No import is empty.
const OWN_NAME: &str = "";

/// A schema's own file with full names and encoded options, and the types of all its files.
pub struct Linked {
    pub source: ProtoSource,
    pub types: Types,
}

struct Linker<'a> {
    references: &'a [Referenced<'a>],
    parts: PartCounter,
    pool: DescriptorPool,
    imported: Vec<File>,
    /// For each imported file, the files that importing it makes visible: itself, and what it
    /// imports publicly. It is `None` while the file's own imports are being linked.
    exports: BTreeMap<String, Option<BTreeSet<String>>>,
}

pub fn link(text: &str, references: &[Referenced<'_>]) -> Result<Linked, Invalid> {
    let mut linker = Linker {
        references,
        parts: PartCounter::default(),
        pool: DescriptorPool::new(),
        imported: Vec::new(),
        exports: BTreeMap::new(),
    };
    let mut source = ProtoSource::read(text, &mut linker.parts).map_err(Invalid)?;
    linker.add(OWN_NAME, &mut source)?;
    if linker.pool.all_extensions().len() > EXTENSIONS_MAX {
        return Err(Invalid(format!(
            "the schema and its imports have more than {EXTENSIONS_MAX} extensions: remove some"
        )));
    }
    // This refuses two extensions with one number, at which the library would panic in options.
    let types = Types::new(&source.file, &linker.imported).map_err(Invalid)?;
    source.interpret_options(&linker.pool);
    Ok(Linked { source, types })
}

impl Linker<'_> {
    /// Links a file after its imports, and returns the files that it imports publicly.
    fn add(&mut self, name: &str, source: &mut ProtoSource) -> Result<BTreeSet<String>, Invalid> {
        let mut visible = BTreeSet::new();
        let mut public = BTreeSet::new();
        for (index, import) in (0..).zip(&source.file.imports) {
            let exports = self.import(name, import)?;
            if source.file.public_imports.contains(&index) {
                public.extend(exports.clone());
            }
            visible.extend(exports);
        }
        let outline = outline(&source.file, name, visible).encode_to_vec();
        self.pool.decode_file_descriptor_proto(&outline[..]).map_err(|error| {
            let line = error.path().and_then(|path| source.line_of(path));
            let line = line.map(|line| format!("line {line}: ")).unwrap_or_default();
            fault_in(name, format!("{line}{error}: {CURE}"))
        })?;
        let resolved = self.pool.get_file_by_name(name).expect("it was added").encode_to_vec();
        let resolved = File::decode(&resolved[..]).expect("it was encoded from such a struct");
        take_full_names(&mut source.file, resolved);
        Ok(public)
    }

    /// Links an imported file unless that is done, and returns the files that it makes visible.
    fn import(&mut self, importer: &str, name: &str) -> Result<BTreeSet<String>, Invalid> {
        if let Some(exports) = self.exports.get(name) {
            let circle = || format!("the import of {name:?} leads back here: remove one import");
            return exports.clone().ok_or_else(|| fault_in(importer, circle()));
        }
        let mut source = match self.references.iter().rfind(|reference| reference.name == name) {
            Some(reference) => ProtoSource::read(reference.text, &mut self.parts)
                .map_err(|why| fault_in(name, why))?,
            None => builtin::open(name).ok_or_else(|| {
                let cure = "register that file, and add a reference with this name";
                fault_in(importer, format!("the import {name:?} is unknown: {cure}"))
            })?,
        };
        self.exports.insert(name.into(), None);
        let mut exports = self.add(name, &mut source)?;
        exports.insert(name.into());
        self.exports.insert(name.into(), Some(exports.clone()));
        self.imported.push(source.file);
        Ok(exports)
    }
}

fn fault_in(file: &str, why: String) -> Invalid {
    Invalid(if file == OWN_NAME { why } else { format!("in the import {file:?}, {why}") })
}

/// Returns a file without all that prost-reflect 0.16 can't be trusted with.
///
/// - It follows public imports only one step, or else in exponential time.
/// - It panics at some options, defaults and entries of maps.
/// - It goes through a whole oneof for each value that an option sets in it.
/// - It refuses fields such as `id` and `ID` in one message, which protoc allows.
fn outline(file: &File, name: &str, visible: BTreeSet<String>) -> File {
    let mut outline = File {
        name: name.into(),
        imports: visible.into_iter().collect(),
        public_imports: Vec::new(),
        weak_imports: Vec::new(),
        ..file.clone()
    };
    options::keep_only(&mut outline, ALLOW_ALIAS);
    outline.each_field(|_, field| {
        field.default_value = None;
        field.json_name = field.number.to_string();
        // A zero in such a field still counts as set.
        field.is_proto3_optional |= field.oneof_index.take().is_some();
    });
    let mut has_similar_names = false;
    outline.each_message(|_, message| {
        let folded = message.fields.iter().map(|field| field.name.replace('_', "").to_lowercase());
        has_similar_names |= BTreeSet::from_iter(folded).len() < message.fields.len();
    });
    if has_similar_names {
        outline.syntax.clear();
    }
    outline
}

/// Copies what the linker has found out from the file's outline into the file.
fn take_full_names(file: &mut File, mut resolved: File) {
    let mut fields = Vec::new();
    resolved.each_field(|_, field| fields.push(std::mem::take(field)));
    let mut fields = fields.into_iter();
    file.each_field(|_, field| {
        let known = fields.next().expect("the outline has all fields");
        (field.kind, field.type_name, field.extendee) =
            (known.kind, known.type_name, known.extendee);
    });
    let methods = file.services.iter_mut().flat_map(|service| &mut service.methods);
    let known_methods = resolved.services.into_iter().flat_map(|service| service.methods);
    for (method, known) in methods.zip(known_methods) {
        (method.input, method.output) = (known.input, known.output);
    }
}
