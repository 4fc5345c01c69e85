//! Prints a linked file as `.proto` text that compiles to the same descriptor. Types get their full
//! names with a leading dot, which no inner name can hide.

use prost_types::field_descriptor_proto::Type;

use super::descriptor::{
    Enum, Field, File, Message, NUMBERS_END, Owner, Service, label_word, type_word,
};
use super::layout::{Declaration, DeclaredItems, FieldOrExtension, blocks};
use super::print_options::{OptionPrinter, quoted};
use super::types::Types;

pub fn print(file: &File, types: &Types) -> String {
    let mut printer = Printer {
        out: String::new(),
        indent: 0,
        wants_gap: false,
        is_proto3: file.is_proto3(),
        options: OptionPrinter::new(types, &file.package),
    };
    printer.file(file);
    printer.out
}

struct Printer<'a> {
    out: String,
    indent: usize,
    /// Whether an empty line comes before the next statement.
    wants_gap: bool,
    is_proto3: bool,
    options: OptionPrinter<'a>,
}

impl Printer<'_> {
    fn file(&mut self, file: &File) {
        self.line(&format!("syntax = \"proto{}\";", if self.is_proto3 { 3 } else { 2 }));
        let mut name = String::new();
        if !file.package.is_empty() {
            self.line(&format!("package {};", file.package));
            name = format!(".{}", file.package);
        }
        self.wants_gap = true;
        for (index, import) in (0..).zip(&file.imports) {
            let public = if file.public_imports.contains(&index) { "public " } else { "" };
            let weak = if file.weak_imports.contains(&index) { "weak " } else { "" };
            self.line(&format!("import {public}{weak}{};", quoted(import.as_bytes())));
        }
        self.wants_gap = true;
        self.option_lines(Owner::File, &file.options);
        let messages = &file.messages[..];
        let extensions = &file.extensions[..];
        self.scope(&DeclaredItems { name: &name, fields: &[], oneofs: &[], messages, extensions });
        file.enums.iter().for_each(|declared| self.enumeration(declared));
        file.services.iter().for_each(|service| self.service(service));
    }

    fn scope(&mut self, scope: &DeclaredItems) {
        for block in blocks(scope) {
            match block {
                Declaration::Field(member) => self.member(scope, &member),
                Declaration::Oneof(oneof, members) => {
                    self.open(&format!("oneof {}", oneof.name));
                    self.option_lines(Owner::Oneof, &oneof.options);
                    members.iter().for_each(|member| self.member(scope, member));
                    self.close();
                }
                Declaration::Extend(extendee, members) => {
                    self.open(&format!("extend {extendee}"));
                    members.iter().for_each(|member| self.member(scope, member));
                    self.close();
                }
                Declaration::Message(message) => {
                    self.message(&format!("message {}", message.name), scope, message);
                }
            }
        }
    }

    /// Prints a message or a group. `head` comes before its brace.
    fn message(&mut self, head: &str, parent: &DeclaredItems, message: &Message) {
        self.open(head);
        self.option_lines(Owner::Message, &message.options);
        let range_text = |start: i32, end: i32| range_text(start, end - 1, NUMBERS_END - 1);
        let reserved = message.reserved_ranges.iter();
        self.reserved(reserved.map(|range| range_text(range.start, range.end)));
        self.reserved(message.reserved_names.iter().map(|name| quoted(name.as_bytes())));
        for range in &message.extension_ranges {
            let numbers = range_text(range.start, range.end);
            let options = bracketed(self.options.print(Owner::ExtensionRange, &range.options));
            self.line(&format!("extensions {numbers}{options};"));
        }
        self.wants_gap = true;
        self.scope(&DeclaredItems {
            name: &format!("{}.{}", parent.name, message.name),
            fields: &message.fields,
            oneofs: &message.oneofs,
            messages: &message.messages,
            extensions: &message.extensions,
        });
        message.enums.iter().for_each(|declared| self.enumeration(declared));
        self.close();
    }

    fn member(&mut self, scope: &DeclaredItems, member: &FieldOrExtension) {
        let field = member.field;
        let label = match field.has_label(self.is_proto3) {
            true => label_word(field.label()) + " ",
            false => String::new(),
        };
        let name = &field.name;
        let rest = format!("= {}{}", field.number, self.field_options(field));
        match member.declares.map(|at| &scope.messages[at]) {
            Some(group) if field.kind() == Type::Group => {
                self.message(&format!("{label}group {} {rest}", group.name), scope, group);
            }
            Some(entry) => {
                let types = Vec::from_iter(entry.fields.iter().map(type_text)).join(", ");
                self.line(&format!("map<{types}> {name} {rest};"));
            }
            None => self.line(&format!("{label}{} {name} {rest};", type_text(field))),
        }
    }

    fn field_options(&mut self, field: &Field) -> String {
        let mut options = Vec::new();
        if let Some(value) = &field.default_value {
            options.push(match field.kind() {
                Type::String => format!("default = {}", quoted(value.as_bytes())),
                // A descriptor has these bytes with escapes already.
                Type::Bytes => format!("default = \"{value}\""),
                _ => format!("default = {value}"),
            });
        }
        if !field.json_name.is_empty() {
            options.push(format!("json_name = {}", quoted(field.json_name.as_bytes())));
        }
        options.extend(self.options.print(Owner::Field, &field.options));
        bracketed(options)
    }

    fn enumeration(&mut self, declared: &Enum) {
        self.open(&format!("enum {}", declared.name));
        self.option_lines(Owner::Enum, &declared.options);
        let reserved = declared.reserved_ranges.iter();
        self.reserved(reserved.map(|range| range_text(range.start, range.end, i32::MAX)));
        self.reserved(declared.reserved_names.iter().map(|name| quoted(name.as_bytes())));
        self.wants_gap = true;
        for value in &declared.values {
            let options = bracketed(self.options.print(Owner::EnumValue, &value.options));
            self.line(&format!("{} = {}{options};", value.name, value.number));
        }
        self.close();
    }

    fn service(&mut self, service: &Service) {
        self.open(&format!("service {}", service.name));
        self.option_lines(Owner::Service, &service.options);
        for method in &service.methods {
            let stream = |is_stream| if is_stream { "stream " } else { "" };
            let input = format!("{}{}", stream(method.is_input_stream), method.input);
            let output = format!("{}{}", stream(method.is_output_stream), method.output);
            let head = format!("rpc {}({input}) returns ({output})", method.name);
            if method.options.is_empty() {
                self.line(&(head + ";"));
            } else {
                self.open(&head);
                self.option_lines(Owner::Method, &method.options);
                self.close();
            }
        }
        self.close();
    }

    fn reserved(&mut self, items: impl Iterator<Item = String>) {
        let items = Vec::from_iter(items);
        if !items.is_empty() {
            self.line(&format!("reserved {};", items.join(", ")));
        }
    }

    fn option_lines(&mut self, owner: Owner, options: &[u8]) {
        for option in self.options.print(owner, options) {
            self.line(&format!("option {option};"));
        }
    }

    fn open(&mut self, head: &str) {
        self.wants_gap = true;
        self.line(&format!("{head} {{"));
        self.indent += 1;
    }

    fn close(&mut self) {
        self.indent -= 1;
        self.wants_gap = false;
        self.line("}");
        self.wants_gap = true;
    }

    fn line(&mut self, text: &str) {
        if std::mem::take(&mut self.wants_gap) && !self.out.ends_with("{\n") {
            self.out.push('\n');
        }
        self.out.extend(std::iter::repeat_n("  ", self.indent).chain([text, "\n"]));
    }
}

fn type_text(field: &Field) -> String {
    if field.type_name.is_empty() { type_word(field.kind()) } else { field.type_name.clone() }
}

fn range_text(first: i32, last: i32, highest: i32) -> String {
    match last {
        _ if last == first => first.to_string(),
        _ if last >= highest => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}

fn bracketed(options: Vec<String>) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}
