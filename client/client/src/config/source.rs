//! One file or list of settings, before it is applied.

use std::collections::BTreeMap;
use std::path::Path;

use highwater_base::mutants::mutant;

use super::dialect::Dialect;
use super::keys::{self, Key, Scope};
use crate::ClientError;
use crate::file::{self, SETTINGS_BYTES_MAX};
use crate::properties::{Document, Entry, Role};
use crate::security::Security;

/// Settings from one place. Its methods take a key under any of its names.
#[derive(Clone)]
pub struct Source {
    /// Names the file in messages; empty for a list.
    name: String,
    pub(super) entries: Vec<Entry>,
    /// From the Spring sections of other roles: the keys that concern only those roles.
    pub(super) of_other_roles: Vec<Entry>,
    /// The other roles that cannot start from this Spring file, and why.
    pub(super) unusable_sections: Vec<(Role, String)>,
    pub(super) dialect: Option<Dialect>,
    is_spring: bool,
    /// As it was read: keys may have been removed since.
    has_known_key: bool,
    pub(super) warns_of_unknown_keys: bool,
}

impl std::fmt::Debug for Source {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Source({:?})", self.name)
    }
}

impl Source {
    /// Reads a properties file or a pipe of up to 1 MiB. `role` selects the section of a Spring file.
    ///
    /// # Errors
    /// The file cannot be read, or see [`Source::parse`].
    pub fn file(path: &Path, role: Role) -> Result<Source, ClientError> {
        let name = path.display().to_string();
        let bytes = file::read_bytes(path, SETTINGS_BYTES_MAX)
            .map_err(|why| ClientError::Usage(format!("cannot read {name}: {why}")))?;
        Source::parse(&name, &bytes, role)
    }

    /// From the contents of a file, in UTF-8, or in UTF-16 with a byte order mark.
    ///
    /// # Errors
    /// The bytes are not text, or an escape or a placeholder cannot be resolved.
    pub fn parse(name: &str, bytes: &[u8], role: Role) -> Result<Source, ClientError> {
        let mut source = Source::parse_for(name, bytes, role)?;
        if source.is_spring {
            for other in [Role::Producer, Role::Consumer]
                .into_iter()
                .filter(|it| *it != role)
            {
                let section = Source::parse_for(name, bytes, other);
                if let Err(error) = section.and_then(|it| source.add_section(it, other)) {
                    source.unusable_sections.push((other, error.to_string()));
                }
            }
        }
        Ok(source)
    }

    /// Takes the keys that concern only `role` from the same file, as that role reads it.
    fn add_section(&mut self, section: Source, role: Role) -> Result<(), ClientError> {
        self.has_known_key |= section.has_known_key;
        if section.connection() != self.connection() {
            return Err(ClientError::Usage(format!(
                "{}: Role::{role:?} has other brokers or credentials; read the file again for that role",
                self.name
            )));
        }

        for entry in &section.entries {
            match keys::find(&entry.key) {
                Key::General(row) if row.scope != Scope::All && row.scope.includes(role, true) => {
                    self.of_other_roles.push(entry.clone());
                }
                Key::Unknown => drop(section.tolerate(entry)?),
                Key::General(_) | Key::Security | Key::Ignored => {}
            }
        }
        Ok(())
    }

    /// The settings that say where to connect, and as whom.
    fn connection(&self) -> BTreeMap<&str, &str> {
        let settings = self
            .entries
            .iter()
            .map(|it| (keys::first_name(&it.key), &it.value[..]));
        settings
            .filter(|(key, _)| *key == "bootstrap.servers" || Security::owns(key))
            .collect()
    }

    fn parse_for(name: &str, bytes: &[u8], role: Role) -> Result<Source, ClientError> {
        let document = file::decode(bytes)
            .and_then(|text| Document::parse(&text, role))
            .map_err(|why| ClientError::Usage(format!("{name}: {why}")))?;
        let is_kafkas = |it: &Entry| {
            !matches!(keys::find(&it.key), Key::Unknown)
                || keys::suggest(&it.key) == Some("security.protocol")
        };
        let is_spring = document.foreign.is_some();
        let entries = document.foreign.into_iter().flatten().filter(is_kafkas);
        let entries = Vec::from_iter(entries.chain(document.entries));
        // Any program's file may have a word such as `debug`.
        let is_known = |it: &Entry| {
            keys::is_applied(&it.key)
                || it.key.contains('.') && !matches!(keys::find(&it.key), Key::Unknown)
        };
        let source = Source {
            name: name.to_owned(),
            dialect: if is_spring {
                Some(Dialect::Java)
            } else {
                Dialect::of(&entries)
            },
            has_known_key: entries.iter().any(is_known),
            entries,
            is_spring,
            ..Source::pairs([])
        };
        let is_provided = |it: &&Entry| it.value.contains("${") && keys::is_applied(&it.key);
        if let (Some(_), Some(entry)) = (
            source.get("config.providers"),
            source.entries.iter().find(is_provided),
        ) {
            let message = format!(
                "{} needs Java's config.providers; write its value",
                entry.key
            );
            return Err(ClientError::Usage(source.locate(entry, &message)));
        }
        Ok(source)
    }

    /// From keys and values without escapes, such as arguments. They are checked whatever the role is.
    pub fn pairs(pairs: impl IntoIterator<Item = (String, String)>) -> Source {
        let entry = |(key, value): (String, String)| Entry {
            line: None,
            key,
            value: value.trim().to_owned(),
        };
        Source {
            name: String::new(),
            entries: pairs.into_iter().map(entry).collect(),
            of_other_roles: Vec::new(),
            unusable_sections: Vec::new(),
            dialect: None,
            is_spring: false,
            has_known_key: true,
            warns_of_unknown_keys: false,
        }
    }

    /// Makes an unknown key a warning instead of an error, unless it resembles a security setting, or the
    /// file has no known key.
    #[must_use]
    pub fn warning_of_unknown_keys(self) -> Source {
        Source {
            warns_of_unknown_keys: true,
            ..self
        }
    }

    /// Rejects a file that is empty or belongs to another program. Going on would mean the default broker.
    ///
    /// # Errors
    /// The file has no setting of a Kafka client.
    pub fn require_known_key(&self) -> Result<(), ClientError> {
        if self.has_known_key || mutant("U53") {
            return Ok(());
        }
        let remedy = match self
            .entries
            .iter()
            .find_map(|it| keys::suggest(&it.key).filter(|known| *known != it.key))
        {
            Some(known) => format!("did you mean {known}?"),
            None => "write lines such as bootstrap.servers=HOST:PORT".to_owned(),
        };
        Err(ClientError::Usage(format!(
            "{} has no setting of a Kafka client; {remedy}",
            self.name
        )))
    }

    /// The path of the file.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The last value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        let key = keys::first_name(key);
        let entry = self
            .entries
            .iter()
            .rfind(|it| keys::first_name(&it.key) == key)?;
        Some(&entry.value)
    }

    /// Removes every value of a key.
    pub fn remove(&mut self, key: &str) {
        let key = keys::first_name(key);
        for entries in [&mut self.entries, &mut self.of_other_roles] {
            entries.retain(|it| keys::first_name(&it.key) != key);
        }
    }

    /// The keys here that are applied to producers or consumers alone.
    pub fn producer_and_consumer_keys(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().map(|it| &it.key[..]).filter(|key| {
            keys::is_applied(key)
                && matches!(keys::find(key), Key::General(row) if row.scope != Scope::All)
        })
    }

    pub(super) fn locate(&self, entry: &Entry, message: &str) -> String {
        match &self.name[..] {
            "" => entry.locate(message),
            name => format!("{name}: {}", entry.locate(message)),
        }
    }

    /// Returns the warning about an unknown key, or the error.
    pub(super) fn tolerate(&self, entry: &Entry) -> Result<String, ClientError> {
        let (key, suggestion) = (entry.key.escape_debug(), keys::suggest(&entry.key));
        let is_of_a_key = |it: char| it.is_ascii_lowercase() || matches!(it, '.' | '-' | '_');
        let message = match suggestion {
            Some(known) => format!("there is no setting {key}; did you mean {known}?"),
            // A stray line may be a part of a password or of a private key.
            None if entry.line.is_some()
                && (entry.value.is_empty() || !entry.key.chars().all(is_of_a_key)) =>
            {
                "this is not a known setting; write KEY=VALUE, or begin a comment with #".to_owned()
            }
            None => format!("there is no setting {key}; remove it"),
        };
        let message = self.locate(entry, &message);
        let is_security = Security::resembles(&entry.key) || suggestion.is_some_and(Security::owns);
        if self.warns_of_unknown_keys && !is_security {
            return Ok(message);
        }
        Err(ClientError::Usage(message))
    }
}
