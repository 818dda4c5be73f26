//! What the help of all commands promises together.

use clap::{Command, CommandFactory};

use super::Cli;

/// What follows these is called unsupported, up to the end of the sentence.
const BEFORE_FEATURES: [&str; 6] = [
    "unless they need ",
    "unless you need ",
    "does not support ",
    "do not support ",
    "no support for ",
    "not supported: ",
];
/// The same for what precedes these, from the start of the sentence.
const AFTER_FEATURES: [&str; 4] = [
    " not supported",
    " unsupported",
    " not implemented",
    " not yet supported",
];

/// Every command with its words, such as "topic delete". The program itself has none.
fn commands() -> Vec<(String, Command)> {
    let mut found = vec![(String::new(), Cli::command())];
    let mut next = 0;
    while let Some((path, command)) = found.get(next).cloned() {
        let named = |it: &Command| {
            (
                format!("{path} {}", it.get_name()).trim().to_owned(),
                it.clone(),
            )
        };
        found.extend(command.get_subcommands().map(named));
        next += 1;
    }
    found
}

fn has_flag(command: &Command, flag: &str) -> bool {
    let is_it = |it: &clap::Arg| {
        it.get_long() == Some(flag) || it.get_all_aliases().is_some_and(|all| all.contains(&flag))
    };
    command.get_arguments().any(is_it)
}

fn last_word_is_among(path: &str, words: &str) -> bool {
    words
        .split(' ')
        .any(|word| path.rsplit(' ').next() == Some(word))
}

/// In lower case, on one line, without emphasis.
fn plain(text: &str) -> String {
    let words = text
        .split_whitespace()
        .map(|it| it.replace(['`', '*'], "").to_lowercase());
    Vec::from_iter(words.filter(|it| !it.is_empty())).join(" ")
}

fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("# {heading}\n")).expect(heading);
    rest.split("\n#").next().unwrap_or(rest)
}

/// The features that a text calls unsupported. In a list of limits, so does a sentence "No a, b or c".
fn denied_features(text: &str, are_limits: bool) -> Vec<String> {
    let mut features = Vec::new();
    for paragraph in text.split("\n\n").map(|it| plain(it) + " ") {
        for sentence in paragraph.split(". ").flat_map(|it| it.split("; ")) {
            let after = BEFORE_FEATURES
                .iter()
                .find_map(|it| Some(sentence.split_once(it)?.1));
            let before = AFTER_FEATURES.iter().find_map(|it| {
                let subject = sentence.split_once(it)?.0;
                subject.strip_suffix(" is").or(subject.strip_suffix(" are"))
            });
            let absent = sentence.strip_prefix("no ").filter(|_| are_limits);
            let list = after.or(before).or(absent).unwrap_or_default();
            // A reference to a page may follow.
            let list = list.split(['(', '[']).next().unwrap_or(list);
            let list = list.replace(" or ", ",").replace(" and ", ",");
            let items = list
                .split(',')
                .map(|it| it.trim().trim_start_matches("no ").to_owned());
            features.extend(items.filter(|it| !it.is_empty()));
        }
    }
    features
}

#[test]
fn denials_are_recognised_in_their_usual_forms() {
    for text in [
        "It is fast. Clients\nwork unless they need transactions, TLS or SASL. It is small.",
        "Transactions, `TLS` and SASL are not supported.",
        "It does not support transactions, TLS, or SASL ([more](page.md)).",
        "* No transactions, TLS or\n  SASL.\n* It needs Linux.",
    ] {
        assert_eq!(
            denied_features(text, true),
            ["transactions", "tls", "sasl"],
            "{text}"
        );
    }
}

#[test]
fn only_what_the_compatibility_page_lists_is_called_unsupported() {
    let readme = &std::fs::read_to_string("../../README.md").unwrap();
    let compatibility = std::fs::read_to_string("../../docs/compatibility.md").unwrap();
    let unsupported = plain(section(&compatibility, "Not supported"));
    let limits = denied_features(section(readme, "Limits"), true);
    assert!(
        !limits.is_empty(),
        "the README's limits name no missing feature in a known form"
    );
    let mut claims = vec![(
        "README.md".to_owned(),
        [limits, denied_features(readme, false)].concat(),
    )];
    for (path, mut command) in commands() {
        let help = command.render_long_help().to_string();
        claims.push((
            format!("highwater {path} --help"),
            denied_features(&help, false),
        ));
    }
    for (place, features) in claims {
        for feature in features {
            assert!(
                unsupported.contains(&feature),
                "{place} calls {feature:?} unsupported, but docs/compatibility.md does not"
            );
        }
    }
}

#[test]
fn every_destructive_command_takes_dry_run_and_yes() {
    let verbs = "delete delete-records delete-offsets reset-offsets remove replace purge recover \
                 accept-loss abort unset compact move cancel drain upgrade";
    let mut count = 0;
    for (path, command) in commands() {
        let has = |flag| has_flag(&command, flag);
        if last_word_is_among(&path, verbs) || ["dry-run", "yes", "execute"].into_iter().any(has) {
            assert!(has("dry-run") && has("yes"), "`highwater {path}` lacks one");
            count += 1;
        }
    }
    assert!(count >= 20, "{count}");
}

#[test]
fn every_listing_takes_watch() {
    let nouns = "list describe status offsets moves log-dirs balancer";
    let listings = Vec::from_iter(
        commands()
            .into_iter()
            .filter(|(path, _)| last_word_is_among(path, nouns)),
    );
    assert!(listings.len() >= 15, "{}", listings.len());
    for (path, command) in listings {
        assert!(has_flag(&command, "watch"), "`highwater {path}` lacks it");
    }
}
