//! `highwater decode-records`: decodes for a node's console, over a socket on standard input.
//!
//! Anybody who can register a schema or produce a record feeds these parsers. In a process of their own, a
//! panic, a stack overflow or an endless loop cannot take the node down.
//!
//! A message is a tag, the lengths of a text and of a body (u32, little-endian), and those two.

use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use highwater_client::config::{Role, Source};
use highwater_schemas::{Catalog, Choice};
use rustix::process::{Resource, Rlimit, setrlimit};

pub use highwater_schemas::{JSON_BYTES_MAX, RECORD_BYTES_MAX, framed_id, hex_bytes};

/// A request has the subject as its text. A response with this tag says that the bytes have no schema.
pub const PLAIN: u8 = 0;
/// The text names the schema, and the body is JSON.
pub const DECODED: u8 = 1;
/// The text is the reason.
pub const FAILED: u8 = 2;
/// A request to encode JSON. The response has the tag [`DECODED`], and the record as its body.
pub const ENCODE: u8 = 3;
/// How long files and failures are remembered.
const REFRESH: Duration = Duration::from_secs(15);

/// The tag and the two lengths.
pub type Head = [[u8; 4]; 3];

/// The node keys of the same names. An empty one is not set.
#[derive(Clone, Debug, Args)]
pub struct DecoderArguments {
    #[arg(long)]
    pub schema_registry_url: String,
    #[arg(long)]
    pub schema_registry_file: String,
    #[arg(long)]
    pub schema_dir: String,
    #[arg(long)]
    pub memory_bytes: u64,
}

impl DecoderArguments {
    /// Reads the files, and uses no network.
    pub fn catalog(&self) -> Result<Catalog, String> {
        let file = Some(&self.schema_registry_file)
            .filter(|it| !it.is_empty())
            .map(|it| Source::file(Path::new(it), Role::Consumer))
            .transpose()
            .map_err(|why| format!("schema_registry_file: {why}"))?;
        let registry = super::registry::connect(
            Some(&self.schema_registry_url[..]).filter(|it| !it.is_empty()),
            file.as_slice(),
        )?;
        if file.is_some() && registry.is_none() {
            return Err(
                "schema_registry_file has no schema.registry.url; add it, or set \
                        schema_registry_url"
                    .into(),
            );
        }
        if !self.schema_dir.is_empty() && !Path::new(&self.schema_dir).is_dir() {
            return Err(format!(
                "schema_dir is {:?}, which is no directory",
                self.schema_dir
            ));
        }
        Ok(Catalog::new(registry))
    }
}

/// Encodes a request or a response.
#[must_use]
pub fn message(tag: u8, text: &str, body: &[u8]) -> Vec<u8> {
    let head: Head = [tag.into(), text.len() as u32, body.len() as u32].map(u32::to_le_bytes);
    [head.as_flattened(), text.as_bytes(), body].concat()
}

fn file_of(directory: &str, subject: &str) -> Option<Choice> {
    (!directory.is_empty()).then(|| Choice::in_directory(Path::new(directory), subject))?
}

/// Only a registry knows the id for the framing, so a file alone is not enough.
fn encode(catalog: &mut Catalog, subject: &str, json: &[u8]) -> Vec<u8> {
    match catalog.encode(json, &Choice::latest_of(subject)) {
        Ok(record) => message(DECODED, "", &record),
        Err(why) => message(FAILED, &why.to_string(), &[]),
    }
}

fn respond(catalog: &mut Catalog, directory: &str, subject: &str, bytes: &[u8]) -> Vec<u8> {
    let choice = file_of(directory, subject);
    let decode = if subject.ends_with("-key") {
        Catalog::decode_key
    } else {
        Catalog::decode
    };
    match decode(catalog, bytes, choice.as_ref()) {
        Ok(None) => message(PLAIN, "", &[]),
        Ok(Some(it)) => message(
            DECODED,
            &format!(
                "{}: schema {}",
                it.format,
                it.schema.rsplit('/').next().unwrap_or_default()
            ),
            it.json.as_bytes(),
        ),
        Err(why) => message(FAILED, &why.to_string(), &[]),
    }
}

/// Serves until the node closes the socket.
#[allow(clippy::disallowed_methods)] // It has no runtime to read the clock.
pub fn serve(arguments: &DecoderArguments) -> io::Result<()> {
    for (resource, limit) in [
        (Resource::Data, arguments.memory_bytes),
        (Resource::Core, 0),
    ] {
        setrlimit(
            resource,
            Rlimit {
                current: Some(limit),
                maximum: Some(limit),
            },
        )?;
    }
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut catalog = arguments.catalog();
    let mut refreshed = std::time::Instant::now();
    let mut head = Head::default();
    while socket.read_exact(head.as_flattened_mut()).is_ok() {
        let [tag, text_bytes, body_bytes] = head.map(|it| u32::from_le_bytes(it) as usize);
        let mut request = vec![0; text_bytes + body_bytes];
        socket.read_exact(&mut request)?;
        let (subject, bytes) = request.split_at(text_bytes);
        if refreshed.elapsed() > REFRESH {
            refreshed = std::time::Instant::now();
            catalog.iter_mut().for_each(Catalog::refresh);
        }
        socket.write_all(&match &mut catalog {
            Ok(it) if tag == usize::from(ENCODE) => {
                encode(it, &String::from_utf8_lossy(subject), bytes)
            }
            Ok(it) => respond(
                it,
                &arguments.schema_dir,
                &String::from_utf8_lossy(subject),
                bytes,
            ),
            Err(why) => message(FAILED, why, &[]),
        })?;
    }
    Ok(())
}
