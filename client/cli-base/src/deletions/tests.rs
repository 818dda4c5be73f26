use std::cell::RefCell;
use std::collections::VecDeque;

use super::*;

type Exchange = (Option<i32>, Result<Vec<PartitionForecast>, String>);

/// The brokers that have to be asked, in order, with their responses.
struct Script(RefCell<VecDeque<Exchange>>);

impl Brokers for Script {
    async fn ask(&self, broker: Option<i32>, _: PreviewDeletion) -> Result<Forecast, String> {
        let (expected, rows) = self.0.borrow_mut().pop_front().expect("no further request");
        assert_eq!(broker, expected);
        Ok(Forecast {
            partitions: rows?,
            undo_hours: Some(24),
            ..Forecast::default()
        })
    }
}

fn counted(partition: i32, restorable_end: i64) -> PartitionForecast {
    PartitionForecast {
        topic: "ledger".to_owned(),
        partition,
        count: Ok(Count {
            start: 100,
            new_start: 400,
            restorable_end,
            is_upper_bound: false,
        }),
        retry: None,
    }
}

fn deferred(partition: i32, retry: Retry) -> PartitionForecast {
    PartitionForecast {
        count: Err("not ready".to_owned()),
        retry: Some(retry),
        ..counted(partition, 100)
    }
}

async fn forecast_for(key: &str, exchanges: Vec<Exchange>) -> Forecast {
    let proposal = Proposal::BrokerSettings {
        broker: None,
        settings: vec![(key.to_owned(), None)],
    };
    preview(&Script(RefCell::new(exchanges.into())), &proposal).await
}

#[tokio::test]
async fn the_counts_of_all_leaders_add_up() {
    let exchanges = vec![
        (None, Ok(vec![counted(0, 400), deferred(1, Retry::At(2))])),
        (Some(2), Ok(vec![deferred(1, Retry::Later)])),
        (Some(2), Ok(vec![counted(0, 400), counted(1, 350)])),
    ];
    let sentences = forecast_for("log.retention.ms", exchanges)
        .await
        .sentences();
    assert_eq!(sentences[0], "This deletes 600 records of ledger.");
    assert!(
        sentences[1].starts_with("The bucket keeps 550 of them for 24 hours"),
        "{sentences:?}"
    );
    assert_eq!(sentences[2], "The other 50 may be lost for good.");
}

#[tokio::test]
async fn a_partition_that_nobody_counts_makes_the_total_unknown() {
    for response in [Err("down".to_owned()), Ok(Vec::new())] {
        let exchanges = vec![
            (None, Ok(vec![counted(0, 100), deferred(1, Retry::At(2))])),
            (Some(2), response),
        ];
        let forecast = forecast_for("log.retention.ms", exchanges).await;
        assert_eq!(forecast.records(), None);
        assert!(forecast.sentences()[1].starts_with("Not counted: ledger-1"));
    }
}

#[tokio::test]
async fn without_previews_only_keys_that_cannot_delete_are_harmless() {
    for (key, is_harmless) in [
        ("log.retention.bytes", false),
        ("log.cleaner.min.compaction.lag.ms", false),
        ("log.local.retention.ms", true),
        ("message.max.bytes", true),
    ] {
        let forecast = forecast_for(key, vec![(None, Err("unsupported".to_owned()))]).await;
        assert_eq!(forecast.is_harmless(), is_harmless, "{key}");
    }
}

#[test]
fn two_changes_of_one_partition_count_its_records_once() {
    let of = |partitions| Forecast {
        partitions,
        ..Forecast::default()
    };
    let mut both = of(vec![counted(0, 100)]);
    both.unite(of(vec![counted(0, 100), counted(1, 100)]));
    assert_eq!(both.records(), Some(600));
    both.unite(of(vec![deferred(0, Retry::Later)]));
    assert_eq!(both.records(), None);
}
