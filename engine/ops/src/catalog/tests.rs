//! The names of the metrics, and their rows in the manual.

use std::collections::BTreeSet;

use super::*;

#[test]
fn every_metric_is_documented_and_nothing_else() {
    let document = std::fs::read_to_string("../../docs/metrics.md").unwrap();
    let documented: BTreeSet<&str> = document
        .lines()
        .filter(|line| line.starts_with("| `highwater_"))
        .filter_map(|row| row.split('|').nth(1))
        .flat_map(|names| names.split('`').skip(1).step_by(2))
        .collect();
    let exported: BTreeSet<&str> = ALL.iter().map(|metric| metric.name).collect();
    assert_eq!(exported.len(), ALL.len(), "a name is used twice");
    assert_eq!(documented, exported);
}

#[test]
fn names_follow_the_conventions() {
    for metric in ALL {
        assert!(metric.name.starts_with("highwater_"), "{}", metric.name);
        assert_eq!(
            metric.name.ends_with("_total"),
            metric.kind == Kind::Counter,
            "{}",
            metric.name
        );
        if metric.kind == Kind::Histogram {
            assert!(metric.name.ends_with("_seconds"), "{}", metric.name);
        }
        assert!(metric.help.ends_with('.'), "{}", metric.name);
    }
}
