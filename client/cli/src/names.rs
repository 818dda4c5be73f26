//! Names and patterns of topics and groups, as every command takes them.
//!
//! A word with `*` or `?` is a pattern as in a shell; no topic's name has either. With `--regex` every
//! word is a regular expression. A pattern has to match a whole name, and leaves Kafka's internal topics
//! alone unless it begins with two underscores.

use std::collections::BTreeSet;

use clap::Args;
use highwater_client::calls::{FetchMetadata, Target};
use highwater_client::driver::on_tokio::Client;
use regex::Regex;

use crate::CommandError;

/// How the words of a command are meant.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct Syntax {
    /// Names are regular expressions. Without it, * and ? in a name stand for any text and any letter.
    #[arg(long)]
    regex: bool,
}

/// What a command's words select.
#[derive(Debug)]
pub(crate) struct Names {
    words: Vec<String>,
    exact: BTreeSet<String>,
    /// Each with whether it may match internal topics.
    patterns: Vec<(Regex, bool)>,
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
                regex::escape(word).replace(r"\*", ".*").replace(r"\?", ".")
            } else {
                names.exact.insert(word.clone());
                continue;
            };
            // By itself first: the brackets around it could make a wrong one right.
            let whole =
                Regex::new(&expression).and_then(|_| Regex::new(&format!("^(?:{expression})$")));
            let whole = whole.map_err(|error| {
                CommandError::Usage(format!("{word:?} is no regular expression: {error}"))
            })?;
            let is_internal = word.trim_start_matches('^').starts_with("__");
            names.patterns.push((whole, is_internal));
        }
        Ok(names)
    }

    /// Whether a topic or group is selected; without any word all are.
    pub fn selects(&self, name: &str, is_internal: bool) -> bool {
        let matches = |(pattern, internal): &(Regex, bool)| {
            pattern.is_match(name) && (*internal || !is_internal)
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

    /// The groups that match and those that are named, in name order; at least one.
    pub async fn groups(&self, client: &Client) -> Result<Vec<String>, CommandError> {
        let mut names = self.exact.clone();
        if !self.patterns.is_empty() {
            let known = client.list_known_groups(&[]).await?.0.into_keys();
            names.extend(known.filter(|name| self.selects(name, false)));
        }
        match names.is_empty() {
            true => Err(self.nothing("group")),
            false => Ok(names.into_iter().collect()),
        }
    }

    /// The end of a command whose words select no `kind`.
    pub fn nothing(&self, kind: &str) -> CommandError {
        let matching = match self.words.is_empty() {
            true => String::new(),
            false => format!(" that matches {}", self.words.join(" or ")),
        };
        CommandError::Nothing(format!(
            "there is no {kind}{matching}; `highwater {kind} list` shows what exists"
        ))
    }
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
