//! The words of `log_level`, and the levels of a running node.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use tracing::level_filters::LevelFilter;

/// What `log_level` may be.
pub const ALLOWED: &str = "trace, debug, info, warn, error or off, and for parts of the \
                                  program more, as in info,highwater_store=debug";

/// Understands `log_level`: a level, and levels for parts of the program by name; as the library for
/// logs wants them.
///
/// A word that is no level would be the name of a part to the library, and silence all others.
///
/// # Errors
/// The word that is no level.
pub fn directives(text: &str) -> Result<String, String> {
    let mut all = LevelFilter::INFO;
    let mut parts = Vec::new();
    for word in text.split(',').map(str::trim) {
        let level = word.rsplit_once('=').map_or(word, |(_, level)| level);
        let parsed = match level.is_empty() {
            true => None,
            false => level.parse::<LevelFilter>().ok(),
        };
        let parsed = parsed.ok_or_else(|| format!("{level:?} is not a log level"))?;
        match word.contains('=') {
            true => parts.push(word.to_owned()),
            false => all = parsed,
        }
    }
    parts.insert(0, all.to_string());
    Ok(parts.join(","))
}

/// The logger of everything that has none of its own.
const ROOT: &str = "root";
/// The parts of the program that log. Kafka's tools change only loggers that a node lists.
const PARTS: [&str; 7] = [
    "highwater",
    "highwater_broker",
    "highwater_console",
    "highwater_meta",
    "highwater_mirror",
    "highwater_ops",
    "highwater_reactor",
];
const LOGGERS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 200;

type Levels = BTreeMap<String, LevelFilter>;

/// The levels that an operator has set while the node runs. Only administrative requests take the lock.
#[derive(Debug, Default)]
pub struct LogLevels {
    changed: Mutex<Levels>,
    /// Makes directives effective. Tests and simulations have none.
    apply: Option<fn(&str)>,
}

/// The levels of `log_level`, and over them the changed ones.
fn merged(at_start: &str, changed: &Levels) -> Levels {
    let directives = directives(at_start).unwrap_or_default();
    let levels = directives.split(',').filter_map(|word| {
        let (name, level) = word.rsplit_once('=').unwrap_or((ROOT, word));
        Some((name.to_owned(), level.parse().ok()?))
    });
    levels.chain(changed.clone()).collect()
}

fn level_named(word: &str) -> Option<LevelFilter> {
    match &*word.to_ascii_lowercase() {
        "fatal" => Some(LevelFilter::ERROR),
        word @ ("trace" | "debug" | "info" | "warn" | "error" | "off") => word.parse().ok(),
        _ => None,
    }
}

fn is_logger(name: &str) -> bool {
    let is_module = name.len() <= NAME_BYTES_MAX
        && PARTS.contains(&name.split("::").next().unwrap_or_default())
        && name
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"_:".contains(&it));
    is_module || name == ROOT
}

impl LogLevels {
    #[must_use]
    pub fn new(apply: fn(&str)) -> LogLevels {
        LogLevels {
            changed: Mutex::default(),
            apply: Some(apply),
        }
    }

    /// Each logger with its level in upper case. `at_start` is the node's `log_level`.
    #[must_use]
    pub fn all(&self, at_start: &str) -> Vec<(String, String)> {
        let own = merged(
            at_start,
            &self.changed.lock().unwrap_or_else(PoisonError::into_inner),
        );
        // As in the filter, a logger covers all names that begin with its own.
        let inherited = PARTS.into_iter().filter_map(|part| {
            let nearest = own.iter().rfind(|(name, _)| part.starts_with(&name[..]));
            Some((part.to_owned(), *nearest.map(|it| it.1).or(own.get(ROOT))?))
        });
        let all = Levels::from_iter(inherited.chain(own.clone()));
        all.into_iter()
            .map(|(name, level)| (name, level.to_string().to_ascii_uppercase()))
            .collect()
    }

    /// Sets the levels of loggers, or with `None` returns them to those of the start.
    ///
    /// # Errors
    /// What is wrong with a name or a level. Nothing changes then.
    pub fn change(
        &self,
        at_start: &str,
        changes: &[(&str, Option<&str>)],
        validate_only: bool,
    ) -> Result<(), String> {
        let mut stored = self.changed.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut changed, known) = (stored.clone(), merged(at_start, &stored));
        for &(name, word) in changes {
            if !is_logger(name) && !known.contains_key(name) {
                let parts = PARTS.join(", ");
                return Err(format!(
                    "unknown logger {name:?}; allowed are {ROOT}, {parts} and their modules"
                ));
            }
            let Some(word) = word else {
                changed.remove(name);
                continue;
            };
            let allowed = "TRACE, DEBUG, INFO, WARN, ERROR, FATAL or OFF";
            let level =
                level_named(word).ok_or(format!("{name} is {word:?}; allowed is {allowed}"))?;
            changed.insert(name.to_owned(), level);
        }
        if changed.len() > LOGGERS_MAX {
            return Err(format!(
                "at most {LOGGERS_MAX} loggers can be changed; delete some first"
            ));
        }
        if validate_only {
            return Ok(());
        }

        let words = merged(at_start, &changed)
            .into_iter()
            .map(|(name, level)| match &name[..] {
                ROOT => level.to_string(),
                _ => format!("{name}={level}"),
            });
        self.apply
            .inspect(|apply| apply(&Vec::from_iter(words).join(",")));
        *stored = changed;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_level_holds_until_it_is_deleted() {
        let (levels, at_start) = (LogLevels::default(), "warn,highwater_ops=error");
        let level = |name: &str| {
            levels
                .all(at_start)
                .into_iter()
                .find(|it| it.0 == name)
                .unwrap()
                .1
        };
        levels
            .change(at_start, &[(ROOT, Some("Debug"))], false)
            .unwrap();
        assert_eq!(
            ["highwater_broker", "highwater_ops"].map(level),
            ["DEBUG", "ERROR"]
        );

        for wrong in [
            ("kafka.server", Some("INFO")),
            ("highwater,x", Some("INFO")),
            (ROOT, Some("3")),
        ] {
            assert!(
                levels
                    .change(at_start, &[(ROOT, None), wrong], false)
                    .is_err(),
                "{wrong:?}"
            );
        }
        assert_eq!(level(ROOT), "DEBUG");
        levels.change(at_start, &[(ROOT, None)], false).unwrap();
        assert_eq!(level(ROOT), "WARN");
    }

    #[test]
    fn a_level_that_is_none_is_refused_instead_of_silencing_everything() {
        for wrong in [
            "inof",
            "",
            "info,store",
            "info,highwater_store=loud",
            "info,",
            "=",
        ] {
            let error = directives(wrong).expect_err(wrong);
            assert!(error.contains("is not a log level"), "{wrong}: {error}");
        }
        for (text, meant) in [
            ("warn", "warn"),
            ("INFO", "info"),
            ("off", "off"),
            ("highwater_store=debug", "info,highwater_store=debug"),
            ("info, highwater_store=debug", "info,highwater_store=debug"),
        ] {
            assert_eq!(directives(text).expect(text).to_string(), meant);
        }
    }
}
