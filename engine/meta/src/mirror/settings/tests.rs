use super::*;

/// From words of the form `key=value`.
fn settings(text: &str) -> Settings {
    let pairs = text
        .split_whitespace()
        .map(|word| word.split_once('=').unwrap());
    pairs
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

fn mirror(config: &str) -> Definition {
    Definition {
        settings: settings(config).into_iter().collect(),
        ..Definition::default()
    }
}

#[track_caller]
fn assert_changes(config: &str, copy: &str, source: &str, expected: &str) {
    assert_eq!(
        mirror(config).changes(&settings(copy), &settings(source)),
        settings(expected)
    );
}

#[test]
fn a_plain_copy_follows_the_retention_and_the_log_start() {
    assert_changes("", "retention.ms=-1", "retention.ms=5", "retention.ms=5");
    assert!(mirror("retention.floor.ms=5").follows_log_start(&Settings::new()));
}

#[test]
fn a_local_key_yields_only_to_the_mirrors_own_settings() {
    let copy = "mirror.local.keys=retention.ms retention.ms=1000";
    assert_changes("", copy, "retention.ms=-1 segment.ms=7", "segment.ms=7");
    assert_changes("retention.ms=1s", copy, "", "");
    assert_changes(
        "retention.ms=2s",
        copy,
        "retention.ms=-1",
        "retention.ms=2000",
    );
    assert!(!mirror("").follows_log_start(&settings(copy)));
}

#[test]
fn the_source_only_lengthens_the_other_limit_of_an_archive() {
    let copy = "retention.ms=-1 retention.bytes=100";
    assert_changes("retention.ms=-1", copy, "retention.bytes=99", "");
    assert_changes(
        "retention.ms=-1",
        copy,
        "retention.bytes=-1",
        "retention.bytes=-1",
    );
}

#[test]
fn a_floor_is_neither_copied_nor_lowered() {
    let copy = "retention.floor.ms=5";
    assert_changes(
        "",
        copy,
        "retention.floor.ms=9 mirror.local.keys=segment.ms",
        "",
    );
    assert_changes("retention.floor.ms=0", copy, "", "");
    assert_changes("retention.floor.ms=9", copy, "", "retention.floor.ms=9");
}

#[test]
fn a_replaced_mirror_keeps_the_retention_that_is_not_named() {
    let mut new = mirror("retention.bytes=1");
    new.keep_retention_of(&mirror("retention.bytes=2 retention.ms=-1 segment.ms=3"));
    assert_eq!(new, mirror("retention.bytes=1 retention.ms=-1"));
}

#[test]
fn the_source_does_not_compact_an_archive() {
    let copy = "retention.ms=-1 cleanup.policy=delete min.compaction.lag.ms=9";
    let source = "cleanup.policy=compact min.compaction.lag.ms=0";
    assert_changes("retention.ms=-1", copy, source, "");
    assert_changes("", copy, source, source);
}

#[test]
fn the_stored_durations_of_0_4_0_keep_their_meaning() {
    let typed =
        "retention.ms=1y segment.ms=1.5d delete.retention.ms=30m1h max.compaction.lag.ms=7d";
    let mut image = crate::Image::new(1, TopicConfig::default());
    image.apply(&crate::image::mirrors::MirrorRecord::Defined(mirror(typed)).into());

    let stored = &image.mirrors.definitions[""];
    let expected = "retention.ms=31557600000 segment.ms=129600000 delete.retention.ms=5400000 \
                    max.compaction.lag.ms=604800000";
    assert_eq!(
        stored.changes(&Settings::new(), &Settings::new()),
        settings(expected)
    );
}
