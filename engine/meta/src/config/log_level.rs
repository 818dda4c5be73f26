//! The words of `log_level`.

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

#[cfg(test)]
mod tests {
    use super::*;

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
