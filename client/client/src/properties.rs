//! The text of a properties file for Java, librdkafka, kcat or Spring, as keys of Kafka's clients.

mod spring;
mod syntax;

pub use syntax::parse_properties;

/// The kind of client that settings are read for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    Admin,
    Producer,
    Consumer,
}

/// One setting. The value may be a secret, so this has no `Debug`.
#[derive(Clone)]
pub(crate) struct Entry {
    /// `None` for a setting that is not from a file.
    pub line: Option<usize>,
    pub key: String,
    pub value: String,
}

impl Entry {
    /// Puts the line number before a message about this setting.
    pub fn locate(&self, message: &str) -> String {
        match self.line {
            Some(line) => format!("line {line}: {message}"),
            None => message.to_owned(),
        }
    }
}

/// The settings of one file. Of two with the same key, the later one counts.
pub(crate) struct Document {
    /// Under the names of Kafka's clients.
    pub entries: Vec<Entry>,
    /// Only for a Spring file: the keys outside `spring.`. Most belong to other parts of the application.
    pub foreign: Option<Vec<Entry>>,
}

impl Document {
    pub fn parse(text: &str, role: Role) -> Result<Document, String> {
        let entries = syntax::entries(text)?;
        if let Some(entry) = entries
            .iter()
            .find(|it| it.key == "spring" && it.value.is_empty())
        {
            return Err(entry.locate("YAML is not supported; write spring.kafka.KEY=VALUE lines"));
        }
        let is_of_spring = |it: &Entry| it.key.starts_with("spring.");
        if !entries.iter().any(is_of_spring) {
            return Ok(Document {
                entries,
                foreign: None,
            });
        }
        Ok(Document {
            entries: spring::translate(&entries, role, &|name| std::env::var(name).ok())?,
            foreign: Some(entries.into_iter().filter(|it| !is_of_spring(it)).collect()),
        })
    }
}

/// Whether a list of keys, separated by white space, has this one. `a.*` stands for all keys below `a`.
pub(crate) fn is_listed(list: &str, key: &str) -> bool {
    list.split_whitespace()
        .any(|listed| match listed.strip_suffix('*') {
            Some(prefix) => key.starts_with(prefix),
            None => listed == key,
        })
}
