//! A schema as a flag names it: `ID`, `SUBJECT[@VERSION]` or `FILE[@ID|@none]`, then perhaps `#MESSAGE`.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::schema::EXTENSIONS;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Id(i32),
    /// Without a version, the latest.
    Subject(String, Option<i32>),
    File(PathBuf),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    Unstated,
    Absent,
    Id(i32),
}

/// One schema, and how its records are framed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub(crate) place: Place,
    pub(crate) framing: Framing,
    pub(crate) message: Option<String>,
}

impl From<Place> for Choice {
    fn from(place: Place) -> Choice {
        Choice {
            place,
            framing: Framing::Unstated,
            message: None,
        }
    }
}

impl Choice {
    /// The latest version of a subject.
    #[must_use]
    pub fn latest_of(subject: &str) -> Choice {
        Place::Subject(subject.into(), None).into()
    }

    /// The file of a subject in a directory, if there is one.
    #[must_use]
    pub fn in_directory(directory: &Path, subject: &str) -> Option<Choice> {
        EXTENSIONS
            .iter()
            .map(|it| directory.join(format!("{subject}.{it}")))
            .find(|it| it.exists())
            .map(|it| Place::File(it).into())
    }

    /// The same schema with the message of `other`, unless it names one itself.
    #[must_use]
    pub fn or_message_of(&self, other: Choice) -> Choice {
        Choice {
            message: self.message.clone().or(other.message),
            ..self.clone()
        }
    }

    /// False if it needs a registry.
    #[must_use]
    pub fn is_file(&self) -> bool {
        matches!(self.place, Place::File(_))
    }
}

impl std::str::FromStr for Choice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Choice, &'static str> {
        let (text, message) = text
            .rsplit_once('#')
            .filter(|(_, it)| !it.contains('/'))
            .map_or((text, None), |(text, message)| {
                (text, Some(message.to_owned()))
            });
        let (name, suffix) = text
            .rsplit_once('@')
            .filter(|(_, it)| !it.contains(['/', '.']))
            .unwrap_or((text, ""));
        let number = |text: &str| text.parse().ok().filter(|it| *it > 0);
        let is_file = name
            .rsplit_once('.')
            .is_some_and(|(_, it)| EXTENSIONS.contains(&&*it.to_ascii_lowercase()));
        let file = || Place::File(name.into());
        let (place, framing) = match (is_file, suffix, number(suffix)) {
            (true, "", _) => (file(), Framing::Unstated),
            (true, "none", _) => (file(), Framing::Absent),
            (true, _, Some(id)) => (file(), Framing::Id(id)),
            (false, "", _) if let Some(id) = number(name) => (Place::Id(id), Framing::Unstated),
            (false, "" | "latest", version) | (false, _, version @ Some(_)) if !name.is_empty() => {
                (Place::Subject(name.into(), version), Framing::Unstated)
            }
            _ => return Err("write ID, SUBJECT, SUBJECT@VERSION, FILE, FILE@ID or FILE@none"),
        };
        Ok(Choice {
            place,
            framing,
            message,
        })
    }
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Id(id) => write!(out, "{id}"),
            Place::Subject(name, None) => out.write_str(name),
            Place::Subject(name, Some(version)) => write!(out, "{name}@{version}"),
            Place::File(path) => path.display().fmt(out),
        }
    }
}
