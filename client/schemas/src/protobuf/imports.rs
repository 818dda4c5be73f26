//! Compiles a `.proto` file with its imports.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use prost_reflect::{DescriptorPool, FileDescriptor};

use crate::schema::{References, read_text};
use crate::{REFERENCES_MAX, reason};

const KEPT_OPTIONS: [&str; 3] = ["packed", "map_entry", "allow_alias"];
const ROOT: &str = "the schema";
/// The files that registries know without a reference, each after a line with its name.
const IMPLIED: &str = include_str!("implied.txt");

fn implied(name: &str) -> Option<String> {
    let (_, rest) = IMPLIED.split_once(&format!("== {name}\n"))?;
    let package = name.rsplit_once('/')?.0.replace('/', ".");
    Some(format!(
        "syntax = 'proto3'; package {package}; {}",
        rest.split("==").next()?
    ))
}

/// Drops the options that do not affect the encoding, so that their definitions are not needed.
fn simplify(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto]) {
    let matters = |it: &UninterpretedOption| {
        it.name
            .first()
            .is_some_and(|name| !name.is_extension && KEPT_OPTIONS.contains(&&name.name_part[..]))
    };
    for it in enums {
        it.options
            .iter_mut()
            .for_each(|it| it.uninterpreted_option.retain(matters));
        it.value.iter_mut().for_each(|it| it.options = None);
    }
    for it in messages {
        it.options
            .iter_mut()
            .for_each(|it| it.uninterpreted_option.retain(matters));
        for options in it
            .field
            .iter_mut()
            .chain(&mut it.extension)
            .flat_map(|it| &mut it.options)
        {
            options.uninterpreted_option.retain(matters);
        }
        it.oneof_decl.iter_mut().for_each(|it| it.options = None);
        it.extension_range
            .iter_mut()
            .for_each(|it| it.options = None);
        simplify(&mut it.nested_type, &mut it.enum_type);
    }
}

fn camel_case(name: &str) -> String {
    let mut words = Vec::from_iter(name.split('_').map(str::to_owned));
    for initial in words.iter_mut().skip(1).filter_map(|it| it.get_mut(..1)) {
        initial.make_ascii_uppercase();
    }
    words.concat()
}

/// proto2 allows `foo_bar` beside `fooBar`, but the library rejects their equal JSON names.
pub(super) fn separate_json_names(messages: &mut [DescriptorProto]) {
    for message in messages {
        let mut similar: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for field in &mut message.field {
            let json_name = field
                .json_name
                .clone()
                .unwrap_or_else(|| camel_case(field.name()));
            similar.entry(json_name).or_default().push(field);
        }
        for field in similar.into_values().filter(|it| it.len() > 1).flatten() {
            field.json_name.clone_from(&field.name);
        }
        separate_json_names(&mut message.nested_type);
    }
}

/// Some clients register a descriptor in base64 instead of the source.
fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, String> {
    let mut file = match BASE64_STANDARD.decode(text) {
        Ok(bytes) => FileDescriptorProto::decode(&bytes[..]).map_err(reason)?,
        Err(_) => protox_parse::parse(name, text).map_err(|error| {
            let line = 1 + text
                .bytes()
                .take(error.span().map_or(0, |it| it.start))
                .filter(|it| *it == b'\n')
                .count();
            reason(format!("line {line} of {name}: {error}"))
        })?,
    };
    if !["", "proto2", "proto3"].contains(&file.syntax()) {
        return Err(format!("{name} is neither proto2 nor proto3"));
    }
    file.name = Some(name.into());
    file.options = None;
    file.source_code_info = None;
    file.service.clear();
    file.extension.iter_mut().for_each(|it| it.options = None);
    simplify(&mut file.message_type, &mut file.enum_type);
    separate_json_names(&mut file.message_type);
    Ok(file)
}

fn source_of(name: &str, references: &References) -> Result<String, String> {
    let found = match references {
        References::Listed(all) => all
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, text)| text.clone()),
        References::Beside(file) => {
            let path = file
                .ancestors()
                .skip(1)
                .map(|it| it.join(name))
                .find(|it| it.exists());
            path.map(|it| read_text(&it))
                .transpose()
                .map_err(|why| format!("{name}: {why}"))?
        }
    };
    found
        .or_else(|| implied(name))
        .ok_or_else(|| format!("its import {name} is missing"))
}

fn add(
    pool: &mut DescriptorPool,
    file: FileDescriptorProto,
    references: &References,
    seen: &mut BTreeSet<String>,
) -> Result<(), String> {
    for name in &file.dependency {
        if pool.get_file_by_name(name).is_some() {
            continue;
        }
        if !seen.insert(name.clone()) || seen.len() > REFERENCES_MAX {
            return Err(format!(
                "{name} imports itself, or there are more than {REFERENCES_MAX} imports"
            ));
        }
        let import = match DescriptorPool::global().get_file_by_name(name) {
            Some(known) => known.file_descriptor_proto().clone(),
            None => parse(name, &source_of(name, references)?)?,
        };
        add(pool, import, references, seen)?;
    }
    pool.add_file_descriptor_proto(file).map_err(reason)
}

pub(super) fn compile(text: &str, references: &References) -> Result<FileDescriptor, String> {
    let file = parse(ROOT, text)?;
    // A serializer registers a well-known type like any other, and it would collide with the built-in one.
    let mut pool = match file.package() {
        "google.protobuf" => DescriptorPool::new(),
        _ => DescriptorPool::global(),
    };
    add(&mut pool, file, references, &mut BTreeSet::new())?;
    Ok(pool.get_file_by_name(ROOT).expect("it was added"))
}
