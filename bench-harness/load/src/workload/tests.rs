use std::collections::BTreeSet;

use highwater_base::prng::Prng;
use highwater_client::{Acks, Config, Isolation, Role};

use super::fuzzing::{SAMPLES, read_as_every_file};
use super::omb::{self, Driver};
use super::*;

const PLAIN: &str = "duration = \"1s\"\n[[topic]]\nname = \"t\"\n[[producer]]\nrate = 5\n";

fn read(text: &str) -> Result<Workload, String> {
    file::parse(text, None, &Config::new(Role::Admin))
}

fn read_omb(text: &str) -> Result<omb::Translated, String> {
    let driver = Driver::parse(SAMPLES[2]).expect("it is valid");
    omb::parse(text, None, &driver, &Config::new(Role::Admin))
}

#[test]
fn the_trading_day_has_what_its_file_says() {
    let day = read(SAMPLES[0]).expect("it is valid");
    assert_eq!(
        day.series_names(),
        ["feed", "gateway", "strategies", "risk"]
    );
    assert_eq!(
        (day.seconds(), day.lanes(), day.readings().len()),
        (120.0, 5, 3)
    );

    let of_feed = (27_500.0 * 30.0 + 10_000.0 * 60.0 + 30_000.0 * 30.0) / 120.0;
    assert_eq!(day.rate(120.0), Some(of_feed + 500.0));
    assert_eq!(day.scaled(2.0).rate(120.0), Some(2.0 * (of_feed + 500.0)));

    let isolations: Vec<_> = day
        .consumers
        .iter()
        .map(|it| it.config.consumer.isolation)
        .collect();
    assert_eq!(
        isolations,
        [Isolation::ReadUncommitted, Isolation::ReadCommitted]
    );
}

#[test]
fn a_dotted_setting_is_one_key_with_or_without_quotes() {
    for key in ["retention.ms", "\"retention.ms\""] {
        let config = format!("name = \"t\"\nconfig = {{ {key} = 9_223_372_036_854_775_807 }}");
        let workload = read(&PLAIN.replace("name = \"t\"", &config)).expect("it is valid");
        let expected = ("retention.ms".to_owned(), i64::MAX.to_string());
        assert_eq!(workload.topics[0].configs, [expected]);
    }
}

#[test]
fn a_fault_gets_its_line_its_field_and_a_remedy() {
    for (added, expected) in [
        (
            "sise = 5",
            "line 6: producer has no key \"sise\"; allowed are name,",
        ),
        (
            "size = 15",
            "line 6: size is 15; write 16 to 67108864 bytes",
        ),
        ("size = \"2MiB\"", "line 4: a value has 2097152 bytes"),
        (
            "size = []",
            "line 6: size is a list; name at least one size",
        ),
        (
            "count = 1.5",
            "line 6: count is 1.5; write a whole number from 1 to",
        ),
        (
            "topic = \"u\"",
            "line 6: topic is \"u\"; write one of [\"t\"]",
        ),
        ("rate_in.noon = 1", "line 6: there is no phase \"noon\""),
        (
            "rate_in.all = { from = 1, burst = 2 }",
            "line 6: all has no key \"burst\"",
        ),
        (
            "keys = { zipf = 1 }",
            "line 6: keys lacks the key count; add it",
        ),
        (
            "commit_interval = 5",
            "line 6: commit_interval is 5; write up to 11 days with a unit",
        ),
        (
            "settings.linger.sm = 1",
            "line 6: there is no setting linger.sm; did you mean linger.ms?",
        ),
        (
            "settings.transactional.id = 1",
            "line 6: the run sets transactional.id itself",
        ),
        (
            "[[producer]]\nrate = 1",
            "line 6: producer lacks the key name; add it",
        ),
        (
            "[[expect]]\nrepeated = 1",
            "line 7: repeated is 1; name a series of consumers",
        ),
        (
            "[[expect]]\np99 = \"1,5x\"",
            "line 7: p99 is \"1,5x\"; write a multiple",
        ),
        ("[[expect]]", "line 6: this entry expects nothing"),
        ("count 3", "line 6: this is not TOML"),
    ] {
        let error = read(&format!("{PLAIN}{added}")).expect_err(added);
        assert!(error.starts_with(expected), "{added}: {error}");
    }
}

#[test]
fn an_existing_topic_gets_records_only_if_the_file_says_so() {
    let with = |keys: &str| read(&PLAIN.replace("[[producer]]", &format!("{keys}\n[[producer]]")));
    for keys in ["existing = true", "existing = true\nfill = 100"] {
        assert!(with(keys).expect_err(keys).contains("writable = true"));
    }

    let allowed = with("existing = true\nwritable = true").expect("it is valid");
    assert_eq!(allowed.topic_names(7)[0].0, "t");
    assert_eq!(
        with("").expect("it is valid").topic_names(7)[0].0,
        "highwater-bench-7-t"
    );
}

#[test]
fn files_of_omb_keep_their_meaning() {
    let translated = read_omb(SAMPLES[1]).expect("it is valid");
    let workload = &translated.workload;
    assert_eq!((workload.warm_up_s, workload.seconds()), (60.0, 120.0));
    assert_eq!((workload.lanes(), workload.readings().len()), (4, 4));
    assert_eq!(
        (workload.rate(120.0), translated.searches),
        (Some(20_000.0), false)
    );

    let settings = &workload.producers[0].config.producer;
    assert_eq!(
        (settings.acks, settings.batch_bytes_max),
        (Acks::All, 262_144)
    );
    assert_eq!(
        workload.consumers[0].config.consumer.partition_max_bytes,
        4 << 20
    );
    assert_eq!(
        workload.topics[0].configs,
        [("flush.messages".to_owned(), "1".to_owned())]
    );
}

#[test]
fn special_values_of_omb_become_a_ladder_a_closed_loop_or_a_pause() {
    let with = |old: &str, new: &str| read_omb(&SAMPLES[1].replace(old, new)).expect(new);
    assert!(with("Rate: 20000", "Rate: 0").searches);
    assert!(with("Rate: 20000", "Rate: 10000000").workload.producers[0].paces[0].is_closed());

    let backlog = with("GB: 0", "GB: 1").workload;
    let seconds = f64::from(1 << 30) / (20_000.0 * 512.0 * 2.0);
    assert_eq!(
        (backlog.phases[0].seconds, &backlog.consumers[0].pauses),
        (seconds, &vec![0])
    );

    let sizes = "messageSizeDistribution: {0-256: 3, 1KB-4KB: 1}";
    let mixed = with("messageSize: 512", sizes).workload;
    assert_eq!(mixed.producers[0].payload.sizes(), [(256, 3), (4096, 1)]);
}

#[test]
fn a_key_of_omb_that_cannot_be_honoured_is_an_error() {
    for (added, expected) in [
        (
            "backlogDrainRatio: 0.9",
            "line 20: backlogDrainRatio is 0.9; write 1",
        ),
        (
            "consumerRate: 5",
            "line 20: the file has no key \"consumerRate\"",
        ),
    ] {
        let error = read_omb(&format!("{}{added}", SAMPLES[1]))
            .err()
            .expect(added);
        assert!(error.starts_with(expected), "{error}");
    }

    for (old, new, expected) in [
        ("kafka.Kafka", "pulsar.Pulsar", "line 3: driverClass is"),
        (
            "producerConfig: |",
            "producerConfig: >",
            "line 11: producerConfig has several settings",
        ),
        (
            "acks=all",
            "acks=2",
            "line 11: in producerConfig, acks is \"2\"",
        ),
    ] {
        let error = Driver::parse(&SAMPLES[2].replace(old, new))
            .err()
            .expect(new);
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn edited_files_are_rejected_or_can_run() {
    let mut random = Prng::new(1);
    let mut below = |count: usize| random.below(count as u64) as usize;
    for (reader, sample) in SAMPLES.map(str::as_bytes).into_iter().enumerate() {
        assert!(read_as_every_file(sample)[reader], "sample {reader}");

        let mut verdicts = BTreeSet::new();
        for _ in 0..300 {
            let mut edited = sample.to_vec();
            for _ in 0..=below(3) {
                edited[below(sample.len())] = sample[below(sample.len())];
            }
            verdicts.insert(read_as_every_file(&edited)[reader]);
        }
        assert_eq!(verdicts.len(), 2, "reader {reader} gave only {verdicts:?}");
    }
}
