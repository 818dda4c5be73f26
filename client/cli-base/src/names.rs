//! Names and patterns of topics and groups, as every command takes them.
//!
//! A word with `*` or `?` is a pattern as in a shell; no topic's name has either. With `--regex` every
//! word is a regular expression. A pattern has to match a whole name, and leaves Kafka's internal topics
//! alone unless it begins with two underscores. A group name may contain `*` or `?`: without `--regex`,
//! a word that is exactly the name of a group selects only that group.

use std::collections::BTreeSet;
use std::sync::Once;

use clap::Args;
use highwater_client::calls::{FetchMetadata, Target};
use highwater_client::driver::on_tokio::Client;
use regex::Regex;

use crate::CommandError;
use crate::group_listing::Listing;
use crate::output::warn;

/// How the words of a command are meant.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct Syntax {
    /// Names are regular expressions. Without it, * and ? in a name match any text and any one character.
    #[arg(long)]
    regex: bool,
}

/// What a command's words select.
#[derive(Debug)]
pub struct Names {
    words: Vec<String>,
    exact: BTreeSet<String>,
    patterns: Vec<Pattern>,
}

#[derive(Debug)]
struct Pattern {
    word: String,
    may_be_literal: bool,
    regex: Regex,
    matches_internal: bool,
}

impl Names {
    pub fn parse(words: &[String], syntax: Syntax) -> Result<Names, CommandError> {
        let mut names = Names {
            words: words.to_vec(),
            exact: BTreeSet::new(),
            patterns: Vec::new(),
        };
        for word in words {
            let expression = if syntax.regex {
                word.clone()
            } else if word.contains(['*', '?']) {
                // A group name may contain a line break, which `.` matches only with the flag s.
                format!(
                    "(?s){}",
                    regex::escape(word).replace(r"\*", ".*").replace(r"\?", ".")
                )
            } else {
                names.exact.insert(word.clone());
                continue;
            };
            // By itself first: the brackets around it could make a wrong one right.
            let whole =
                Regex::new(&expression).and_then(|_| Regex::new(&format!("^(?:{expression})$")));
            let whole = whole.map_err(|error| {
                // The lines before the last one repeat the expression.
                let error = error.to_string();
                let reason = error
                    .lines()
                    .last()
                    .unwrap_or_default()
                    .trim_start_matches("error: ");
                CommandError::Usage(format!(
                    "{word:?} is not a valid regular expression: {reason}"
                ))
            })?;
            names.patterns.push(Pattern {
                word: word.clone(),
                may_be_literal: !syntax.regex,
                regex: whole,
                matches_internal: word.trim_start_matches('^').starts_with("__"),
            });
        }
        Ok(names)
    }

    /// Whether every word is a literal name.
    pub fn is_literal(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Turns each pattern that is exactly an existing name into that name.
    fn prefer_exact(&mut self, exists: impl Fn(&str) -> bool) {
        self.patterns.retain(|pattern| {
            let name = Some(&pattern.word).filter(|name| pattern.may_be_literal && exists(name));
            self.exact.extend(name.cloned());
            name.is_none()
        });
    }

    /// Resolves the patterns against the existing groups, and returns the groups that they select.
    pub fn resolve_groups(&mut self, listing: &Listing) -> Vec<String> {
        self.prefer_exact(|name| listing.groups.contains_key(name));
        let selected = listing
            .groups
            .keys()
            .filter(|name| self.selects(name, false));
        selected.cloned().collect()
    }

    /// Whether a topic or group is selected; without any word all are.
    pub fn selects(&self, name: &str, is_internal: bool) -> bool {
        let matches = |pattern: &Pattern| {
            pattern.regex.is_match(name) && (pattern.matches_internal || !is_internal)
        };
        self.words.is_empty() || self.exact.contains(name) || self.patterns.iter().any(matches)
    }

    /// The topics that match now and those that are named, which may not exist. In name order.
    pub async fn matching_topics(&self, client: &Client) -> Result<Vec<String>, CommandError> {
        let mut names = self.exact.clone();
        if !self.patterns.is_empty() || self.words.is_empty() {
            let all = client
                .call(Target::Any, &FetchMetadata { topics: None })
                .await?;
            let selected = all.topics.into_iter();
            let selected = selected.filter(|topic| self.selects(&topic.name, topic.is_internal));
            names.extend(selected.map(|topic| topic.name));
            self.warn_of_unmatched("topic", &names);
        }
        Ok(names.into_iter().collect())
    }

    /// The same where all have to exist, and at least one. The client knows their newest metadata then.
    pub async fn topics(&self, client: &Client) -> Result<Vec<String>, CommandError> {
        let names = self.matching_topics(client).await?;
        if names.is_empty() {
            return Err(self.nothing("topic"));
        }
        client.refresh(Some(names.clone())).await?;
        for name in &names {
            client.topic_partitions(name).await?;
        }
        Ok(names)
    }

    /// The groups that match and those that are named, in name order, and why others may be missing.
    pub async fn reachable_groups(
        &mut self,
        client: &Client,
    ) -> Result<(Vec<String>, Option<CommandError>), CommandError> {
        let (mut names, mut failure) = (self.exact.clone(), None);
        if !self.is_literal() || self.words.is_empty() {
            let listing = Listing::fetch(client, &[]).await?;
            names.extend(self.resolve_groups(&listing));
            failure = listing.failure();
            self.warn_of_unmatched("group", &names);
        }
        if names.is_empty() && !self.words.is_empty() {
            return Err(failure.unwrap_or_else(|| self.nothing("group")));
        }
        Ok((names.into_iter().collect(), failure))
    }

    /// The same where none may be missing.
    pub async fn groups(&mut self, client: &Client) -> Result<Vec<String>, CommandError> {
        let (names, failure) = self.reachable_groups(client).await?;
        failure.map_or(Ok(names), Err)
    }

    /// The error for those words that match none of the `selected` names, if there are any.
    pub fn unmatched(&self, kind: &str, selected: &BTreeSet<String>) -> Option<CommandError> {
        let unused = self
            .patterns
            .iter()
            .filter(|it| !selected.iter().any(|name| it.regex.is_match(name)));
        let words = self
            .exact
            .difference(selected)
            .chain(unused.map(|it| &it.word));
        let words = Vec::from_iter(words.cloned());
        (!words.is_empty()).then(|| nothing_matches(kind, &words))
    }

    /// A command goes on with the other names. It may resolve them again and again, so this warns once.
    fn warn_of_unmatched(&self, kind: &str, selected: &BTreeSet<String>) {
        static WARNING: Once = Once::new();
        if !selected.is_empty()
            && let Some(error) = self.unmatched(kind, selected)
        {
            WARNING.call_once(|| warn(&error.to_string()));
        }
    }

    /// The end of a command whose words select no `kind`.
    pub fn nothing(&self, kind: &str) -> CommandError {
        nothing_matches(kind, &self.words)
    }
}

fn nothing_matches(kind: &str, words: &[String]) -> CommandError {
    let matching = match words.is_empty() {
        true => String::new(),
        false => format!(" that matches {}", words.join(" or ")),
    };
    CommandError::Nothing(format!(
        "there is no {kind}{matching}; `highwater {kind} list` shows what exists"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(word: &str, regex: bool) -> Vec<&'static str> {
        let names = Names::parse(&[word.to_string()], Syntax { regex }).expect("a pattern");
        let all = ["a", "a.b", "axb", "ba", "__offsets"].into_iter();
        all.filter(|name| names.selects(name, name.starts_with("__")))
            .collect()
    }

    #[test]
    fn an_exact_name_wins_over_a_pattern_but_not_over_a_regular_expression() {
        let all = ["team*", "team1", "crew1"];
        let resolve = |words: &[&str], regex| {
            let words: Vec<String> = words.iter().map(ToString::to_string).collect();
            let mut names = Names::parse(&words, Syntax { regex }).expect("patterns");
            names.prefer_exact(|name| all.contains(&name));
            let selected = all.into_iter().filter(|name| names.selects(name, false));
            (selected.collect::<Vec<_>>(), names.is_literal())
        };
        assert_eq!(resolve(&["team*"], false), (vec!["team*"], true));
        assert_eq!(
            resolve(&["team*", "c*"], false),
            (vec!["team*", "crew1"], false)
        );
        assert_eq!(resolve(&["team?"], false), (vec!["team*", "team1"], false));
        assert_eq!(resolve(&["team1"], true), (vec!["team1"], false));
    }

    #[test]
    fn patterns_match_whole_names_and_internal_ones_only_on_purpose() {
        assert_eq!(selected("a", false), ["a"]);
        assert_eq!(selected("a.*", false), ["a.b"]);
        assert_eq!(selected("a?b", false), ["a.b", "axb"]);
        assert_eq!(selected("*", false), ["a", "a.b", "axb", "ba"]);
        assert_eq!(selected("__*", false), ["__offsets"]);
        assert_eq!(selected("a.*", true), ["a", "a.b", "axb"]);
        assert_eq!(selected("a|b", true), ["a"]);
        assert!(Names::parse(&["a)|(b".to_string()], Syntax { regex: true }).is_err());
    }
}
