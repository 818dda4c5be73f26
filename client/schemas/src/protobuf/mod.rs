//! Protobuf, in its standard JSON mapping.
//!
//! The library compiles schemas and parses messages. Its own mapping is not used, because that rounds
//! doubles, and drops unknown fields and the sign of a zero.

mod from_json;
mod imports;
mod scalars;
mod shape;
mod to_json;
mod widths;

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::{decode_varint, encode_varint};
use prost_reflect::prost_types::FileDescriptorSet;
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor};
use serde::Serialize;

use crate::output::json_of;
use crate::schema::{Decoding, References};
use crate::values::validated;
use crate::{DEPTH_MAX, reason};

pub(crate) struct Protobuf(FileDescriptor);

/// A count and the indexes, as zigzag varints. A count of 0 stands for the first message.
fn read_indexes(bytes: &mut &[u8]) -> Option<Vec<usize>> {
    let mut next = || {
        decode_varint(bytes)
            .ok()
            .filter(|it| it % 2 == 0)
            .map(|it| it as usize / 2)
    };
    match next()? {
        0 => Some(vec![0]),
        count @ ..=DEPTH_MAX => (0..count).map(|_| next()).collect(),
        _ => None,
    }
}

/// Some serializers count the implicit messages of maps, and some do not. So there may be two results.
fn messages_at(file: &FileDescriptor, indexes: &[usize]) -> Vec<MessageDescriptor> {
    let find = |counts_maps: bool| {
        indexes[1..]
            .iter()
            .try_fold(file.messages().nth(indexes[0])?, |parent, index| {
                let mut counted = parent
                    .child_messages()
                    .filter(|it| counts_maps || !it.is_map_entry());
                counted.nth(*index).filter(|it| !it.is_map_entry())
            })
    };
    let mut found = Vec::from_iter([true, false].into_iter().filter_map(find));
    found.dedup();
    found
}

impl Protobuf {
    pub fn parse(text: &str, references: &References) -> Result<Protobuf, String> {
        imports::compile(text, references).map(Protobuf)
    }

    /// `protoc` writes imports first, so indexes count in the last file.
    pub fn of_descriptors(bytes: &[u8]) -> Result<Protobuf, String> {
        let invalid = |why: String| {
            format!("{why}; write it with `protoc --include_imports --descriptor_set_out`")
        };
        let mut set = FileDescriptorSet::decode(bytes)
            .map_err(reason)
            .map_err(invalid)?;
        for file in &mut set.file {
            imports::separate_json_names(&mut file.message_type);
        }

        let name = set.file.last().map(|it| it.name().to_owned());
        let mut pool = DescriptorPool::global();
        pool.add_file_descriptor_set(set)
            .map_err(reason)
            .map_err(invalid)?;
        name.and_then(|it| pool.get_file_by_name(&it))
            .map(Protobuf)
            .ok_or_else(|| invalid("it is empty".into()))
    }

    /// By its name, with or without the package; the first one by default.
    pub fn message(&self, name: Option<&str>) -> Result<MessageDescriptor, String> {
        let Some(name) = name else {
            return self
                .0
                .messages()
                .next()
                .ok_or("the schema has no message".into());
        };
        let pool = self.0.parent_pool();
        pool.get_message_by_name(name)
            .or_else(|| pool.get_message_by_name(&format!("{}.{name}", self.0.package_name())))
            .ok_or_else(|| {
                let known = Vec::from_iter(self.0.messages().map(|it| it.name().to_owned()));
                reason(format!(
                    "the schema has no message {name}, but {}",
                    known.join(", ")
                ))
            })
    }

    /// The message that a framing names. A `name` decides only between those that it may mean.
    fn framed_message(
        &self,
        indexes: &[usize],
        name: Option<&str>,
    ) -> Result<MessageDescriptor, String> {
        if let Some(wanted) = name.and_then(|name| self.message(Some(name)).ok())
            && messages_at(&wanted.parent_file(), indexes).contains(&wanted)
        {
            return Ok(wanted);
        }

        match &messages_at(&self.0, indexes)[..] {
            [] => Err(format!(
                "the schema has no message at the indexes {indexes:?}"
            )),
            [only] => Ok(only.clone()),
            [first, second, ..] => Err(format!(
                "its framing may mean {} or {}; add #MESSAGE to the name of the schema",
                first.full_name(),
                second.full_name()
            )),
        }
    }

    pub fn decode(
        &self,
        mut payload: &[u8],
        how: Decoding<'_>,
    ) -> Result<(String, String), String> {
        let descriptor = if how.is_framed {
            let indexes = read_indexes(&mut payload).ok_or("its message indexes are invalid")?;
            self.framed_message(&indexes, how.message)?
        } else {
            self.message(how.message)?
        };

        let message = &widths::decode(&descriptor, payload).map_err(reason)?;
        let json = json_of(|out| {
            to_json::Shown {
                message,
                bytes: how.bytes,
            }
            .serialize(out)
        })?;
        Ok((json, descriptor.full_name().to_owned()))
    }

    pub fn encode(
        &self,
        json: &str,
        is_framed: bool,
        name: Option<&str>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let descriptor = self.message(name)?;
        if is_framed {
            if descriptor.parent_file() != self.0 {
                return Err(format!(
                    "{} is imported; name the schema that defines it",
                    descriptor.full_name()
                ));
            }
            // The path has a field number before each index.
            let mut indexes = Vec::from_iter(
                descriptor
                    .path()
                    .iter()
                    .skip(1)
                    .step_by(2)
                    .map(|it| *it as u64),
            );
            if indexes == [0] {
                indexes.clear();
            }
            for number in [indexes.len() as u64].into_iter().chain(indexes) {
                encode_varint(2 * number, out);
            }
        }
        out.extend(from_json::message(&descriptor, validated(json)?, 0).map_err(reason)?);
        Ok(())
    }
}
