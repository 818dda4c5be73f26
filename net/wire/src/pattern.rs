//! Regular expressions in requests. They have RE2's syntax and match whole names in linear time.

mod re2;

use regex::{Regex, RegexBuilder};

/// Longest pattern.
pub const PATTERN_BYTES_MAX: usize = i16::MAX as usize;
/// Largest compiled pattern, and largest cache of its matcher.
const COMPILED_BYTES_MAX: usize = 2 << 20;

/// A compiled pattern.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// # Errors
    /// Why the text is no pattern, or too large.
    pub fn new(text: &str) -> Result<Pattern, String> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(format!(
                "it has {} bytes; allowed are {PATTERN_BYTES_MAX}",
                text.len()
            ));
        }
        let build = |text: &str| {
            RegexBuilder::new(text)
                .octal(true)
                .size_limit(COMPILED_BYTES_MAX)
                .dfa_size_limit(COMPILED_BYTES_MAX)
                .build()
        };
        let text = &re2::translate(text)?;
        // By itself first: `a)(b` would be valid between the parentheses.
        build(text)
            .and_then(|_| build(&format!("^(?:{text})$")))
            .map(Pattern)
            .map_err(|error| error.to_string())
    }

    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name)
    }
}

#[cfg(test)]
mod tests {
    use super::Pattern;

    #[test]
    fn a_pattern_matches_whole_names_and_is_bounded() {
        let pattern = Pattern::new(r"a|orders-\w+").expect("valid");
        assert_eq!(
            ["a", "ab", "orders-eu", "my-orders-eu"].map(|it| pattern.matches(it)),
            [true, false, true, false]
        );
        let quoted = Pattern::new(r"\Qa.\E.\\Q\Q+").expect("valid");
        assert!(quoted.matches(r"a.b\Q+") && !quoted.matches(r"abb\Q+"));
        for invalid in ["a)(b", "\\", "[", "(a{1000}){1000}", &"a".repeat(40_000)] {
            assert!(Pattern::new(invalid).is_err());
        }
    }
}
