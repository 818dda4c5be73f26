//! Counts how entangled the broker is. Tests, and comments, do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// The folders of `engine/broker/src`, the lowest first.
const LAYERS: [&str; 6] = ["base", "core", "policies", "parts", "owners", "shard"];

/// Source code by module path, such as `parts/fetch`.
type Modules = BTreeMap<String, String>;
type Imports<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// One measure, with the places that it has counted.
pub struct Count {
    pub what: &'static str,
    pub max: usize,
    pub found: Vec<String>,
}

fn modules(package: &str) -> Modules {
    let root = crate::root().join(package).join("src");
    let mut found = Modules::new();
    for file in crate::files(&root)
        .iter()
        .filter(|it| !it.contains("test") && *it != "lib.rs")
    {
        let text = fs::read_to_string(root.join(file)).expect("it is readable");
        let lines = text.lines().take_while(|it| !it.ends_with("mod tests {"));
        let code = Vec::from_iter(lines.filter_map(|it| it.split("//").next()));
        found.insert(file.trim_end_matches(".rs").to_owned(), code.join("\n"));
    }
    found
}

/// The paths that a use tree, or a path in an expression, names. Consumes it from the start of `text`.
fn paths<'a>(text: &mut &'a str, mut path: Vec<&'a str>, found: &mut Vec<Vec<&'a str>>) {
    if text.starts_with('{') {
        while text.starts_with(['{', ',']) {
            *text = text[1..].trim_start();
            if !text.starts_with('}') {
                paths(text, path.clone(), found);
            }
            *text = text.trim_start_matches(|it| it != ',' && it != '}');
        }
        *text = text.get(1..).unwrap_or_default();
        return;
    }
    let rest = text.trim_start_matches(|it: char| it.is_alphanumeric() || it == '_');
    match &text[..text.len() - rest.len()] {
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        "self" => {}
        name => path.push(name),
    }
    *text = rest.trim_start_matches("::");
    if rest.starts_with("::") {
        paths(text, path, found);
    } else {
        found.push(path);
    }
}

/// A path that no module has, as one through a re-export of `lib.rs`, counts as an import of `lib`.
fn imports(modules: &Modules) -> Imports<'_> {
    let mut all = Imports::new();
    for (name, code) in modules {
        let mut found = Vec::new();
        for (at, _) in ["crate::", "super::", "self::"]
            .iter()
            .flat_map(|it| code.match_indices(it))
        {
            if !code[..at].ends_with("::") {
                paths(&mut &code[at..], name.split('/').collect(), &mut found);
            }
        }
        let module_of = |path: &Vec<&str>| {
            let mut prefixes = (1..=path.len()).rev().map(|end| path[..end].join("/"));
            prefixes
                .find_map(|it| modules.get_key_value(&it))
                .map_or("lib", |(name, _)| name)
        };
        all.insert(name, found.iter().map(module_of).collect());
    }
    all
}

fn upward(imports: &Imports<'_>) -> Vec<String> {
    let layer = |name: &str| {
        LAYERS
            .iter()
            .position(|it| name.split('/').next() == Some(it))
    };
    let edges = imports
        .iter()
        .flat_map(|(from, all)| all.iter().map(move |to| (from, to)));
    let wrong = edges.filter(|(from, to)| layer(to).is_none() || layer(from) < layer(to));
    wrong.map(|(from, to)| format!("{from} -> {to}")).collect()
}

fn largest_cycle(imports: &Imports<'_>) -> Vec<String> {
    let mut reach = Imports::new();
    for start in imports.keys() {
        let (seen, mut next) = (reach.entry(start).or_default(), vec![*start]);
        while let Some(name) = next.pop() {
            next.extend(
                imports
                    .get(name)
                    .into_iter()
                    .flatten()
                    .filter(|it| seen.insert(it)),
            );
        }
    }
    let cycles = reach.iter().map(|(name, all)| {
        let returns = |it: &&&str| reach.get(*it).is_some_and(|all| all.contains(name));
        Vec::from_iter(all.iter().filter(returns).map(ToString::to_string))
    });
    cycles.max_by_key(Vec::len).unwrap_or_default()
}

fn containing(modules: &Modules, texts: &[&str]) -> Vec<String> {
    let found = modules
        .iter()
        .filter(|(_, code)| texts.iter().any(|it| code.contains(it)));
    found.map(|(name, _)| name.clone()).collect()
}

/// All measures. LeaveGroup stands for any API, and the tests' coordinator of tallies for a new one.
#[must_use]
pub fn counts() -> Vec<Count> {
    let broker = modules("engine/broker");
    let imports = imports(&broker);
    let mut others = broker.clone();
    others.remove("shard/handlers/leave_group");
    let mut plugs = containing(
        &others,
        &["Tallies", "tallies", "LeaveGroup", "leave_group"],
    );
    plugs.extend(containing(
        &modules("engine/meta"),
        &["STATE_TOPIC", "topics::TRANSACTIONS"],
    ));
    let names = [
        ":020}",
        ".log\"",
        ".index\"",
        ".producers\"",
        "_SUFFIX",
        "_EXTENSION",
    ];
    let count = |what, max, found| Count { what, max, found };
    vec![
        count("imports from a higher layer", 0, upward(&imports)),
        count(
            "files with `impl Core`",
            3,
            containing(&broker, &["impl Core {"]),
        ),
        count(
            "files in the largest cycle of imports",
            15,
            largest_cycle(&imports),
        ),
        count("files that a new coordinator changes", 4, plugs),
        count(
            "tables that a new API is entered in",
            1,
            containing(&others, &["LeaveGroup"]),
        ),
        count(
            "files that call another node",
            1,
            containing(&broker, &[".call(", ".frame()"]),
        ),
        count(
            "files of the store that build file names",
            3,
            containing(&modules("engine/store"), &names),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_keeps_its_structure() {
        for Count { what, max, found } in counts() {
            assert!(found.len() <= max, "more than {max} {what}: {found:#?}");
            assert!(
                max == 0 || !found.is_empty(),
                "the search for {what} is outdated"
            );
        }
    }

    #[test]
    fn imports_are_found_in_trees_and_expressions() {
        let modules = Modules::from(
            [
                ("base/a", "use crate::{core::{self as c, X}, base::b,};"),
                ("base/b", "super::super::parts::f(crate::message::M)"),
                ("core", "use crate::base::a::A;"),
                ("parts", ""),
            ]
            .map(|(name, code)| (name.to_owned(), code.to_owned())),
        );
        let imports = imports(&modules);
        assert_eq!(
            upward(&imports),
            ["base/a -> core", "base/b -> lib", "base/b -> parts"]
        );
        assert_eq!(largest_cycle(&imports), ["base/a", "core"]);
    }
}
