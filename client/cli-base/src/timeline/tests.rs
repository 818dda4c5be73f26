//! Files become timelines, whatever the order of their partitions.

use std::time::Duration;

use highwater_base::prng::Prng;

use super::*;

const FIRST_MS: u64 = 1_767_225_600_000;

fn replayed(
    file: &str,
    timing: Timing,
    speed: f64,
) -> Result<(Vec<Timed>, Schedule), CommandError> {
    highwater_client::driver::on_tokio::block_on(async {
        let mut timeline = Timeline::of_file(
            &mut file.as_bytes(),
            &std::env::temp_dir(),
            Schedule::new(timing, speed),
        )
        .await?;
        let mut all = Vec::new();
        while let Some((_, timed)) = timeline.next().await? {
            all.push(timed);
        }
        Ok((all, timeline.schedule))
    })
    .unwrap()
}

fn object(partition: u64, ms: u64) -> String {
    let value = format!("{ms:200}");
    serde_json::json!({"partition": partition, "timestamp": FIRST_MS + ms, "value": value})
        .to_string()
}

#[test]
fn partitions_that_were_saved_one_after_another_are_merged() {
    for seed in 0..10 {
        let mut random = Prng::new(seed);
        let partitions = Vec::from_iter((0..2000).map(|_| random.below(1 + seed)));
        let mut rows = Vec::from_iter(partitions.iter().copied().zip(0..));
        rows.sort_unstable();
        let file = String::from_iter(rows.iter().map(|(partition, ms)| object(*partition, *ms)));
        let (all, _) = replayed(&file, Timing::default(), 4.0).unwrap();
        assert!(
            all.iter()
                .map(|it| (it.partition as u64, it.due_ns))
                .eq(partitions.into_iter().zip((0..).step_by(250_000))),
            "seed {seed}"
        );
    }
}

#[test]
fn a_partition_keeps_its_order_and_long_gaps_are_shortened() {
    let file = [
        object(0, 5),
        object(0, 2),
        r#"{"value": "v"}"#.into(),
        object(0, 6),
        object(0, 9_999_999),
    ]
    .concat();
    let timing = Timing {
        max_gap: Some(Duration::from_millis(3)),
        ..Timing::default()
    };
    let (all, schedule) = replayed(&file, timing, 1.0).unwrap();
    assert_eq!(
        Vec::from_iter(all.iter().map(|it| it.due_ns)),
        [0, 0, 0, 1_000_000, 4_000_000]
    );
    assert_eq!((schedule.out_of_order, schedule.untimed), (1, 1));
}

#[test]
fn records_from_the_future_leave_the_gaps_of_the_others() {
    for wrong in [0..1, 10..11, 500..700, 1998..1999] {
        let time = |number| number + 600_000 * u64::from(wrong.contains(&number));
        let file = String::from_iter((0..2000).map(|number| object(0, time(number))));
        let (all, schedule) = replayed(&file, Timing::default(), 1.0).unwrap();

        let end_ns = all[1999].due_ns;
        for number in (0..2000).filter(|it| !wrong.contains(it)) {
            assert_eq!(
                end_ns - all[number as usize].due_ns,
                (1999 - number) * 1_000_000,
                "{wrong:?}"
            );
        }
        assert_eq!(schedule.out_of_order, wrong.end - wrong.start);
    }
}

#[test]
fn a_misspelt_header_is_rejected() {
    let timing = Timing {
        time_header: Some("snet".into()),
        ..Timing::default()
    };
    assert!(
        replayed(&object(0, 0), timing, 1.0)
            .unwrap_err()
            .to_string()
            .contains("snet")
    );
}

#[test]
fn headers_have_times_in_any_unit() {
    let ns = 1_767_225_600_123_456_000_i64;
    for text in [
        "1767225600.123456",
        "1767225600123.456",
        "1767225600123456",
        "1767225600123456000",
        "2026-01-01T01:00:00.123456+01:00",
    ] {
        assert_eq!(header_time_ns(text.as_bytes()), Some(ns), "{text}");
    }
    for number in [ns, ns / 1000] {
        assert_eq!(header_time_ns(&number.to_be_bytes()), Some(ns));
    }
    for text in ["", "12345678", "-1767225600", "9999999999", "1767225600.x"] {
        assert_eq!(header_time_ns(text.as_bytes()), None, "{text}");
    }
}

#[test]
fn a_record_from_the_past_leaves_the_gap_before_it() {
    let times = [600_000, 601_000, 602_000, 603_000, 0];
    let file = String::from_iter(times.map(|time| object(0, time)));
    let (all, schedule) = replayed(&file, Timing::default(), 1.0).unwrap();

    assert_eq!(all[3].due_ns - all[0].due_ns, 3_000_000_000);
    assert_eq!(schedule.out_of_order, 1);
}
