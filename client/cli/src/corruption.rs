//! Counts the corrupt records that a command gives up when it accepts their loss.

use std::collections::BTreeMap;

use highwater_client::driver::on_tokio::Client;

use crate::confirmation::some_of;
use crate::output::{counted, warn};
use crate::topic::of_leaders;

/// The holes that the leaders of a topic have found so far.
pub(crate) struct Corruption {
    topic: String,
    /// The offsets in holes, for each partition that has any.
    records: BTreeMap<i32, u64>,
    /// The partitions that are offline, or whose leader has not described them.
    uncounted: Vec<i32>,
}

impl Corruption {
    /// Asks the leaders of these partitions, which the client's metadata must have.
    pub async fn count(client: &Client, topic: &str, partitions: &[i32]) -> Corruption {
        let logs = of_leaders(client, topic, |call| call).await;

        let (mut records, mut uncounted) = (BTreeMap::new(), Vec::new());
        for partition in partitions {
            // Only a Highwater broker sends `segments`, and only for a log that it has opened.
            match logs.get(partition).filter(|log| log.segments.is_some()) {
                Some(log) if log.holes.is_empty() => {}
                Some(log) => {
                    let lengths = log.holes.iter().map(|(from, to)| to.abs_diff(*from));
                    records.insert(*partition, lengths.fold(0, u64::saturating_add));
                }
                None => uncounted.push(*partition),
            }
        }
        Corruption {
            topic: topic.to_owned(),
            records,
            uncounted,
        }
    }

    fn known(&self) -> u64 {
        self.records.values().copied().fold(0, u64::saturating_add)
    }

    /// `None` if any partition is not counted.
    pub fn records(&self) -> Option<u64> {
        self.uncounted.is_empty().then(|| self.known())
    }

    fn names<'a>(&self, partitions: impl Iterator<Item = &'a i32>) -> String {
        let names: Vec<String> = partitions
            .map(|it| format!("{}-{it}", self.topic))
            .collect();
        some_of(&names)
    }

    /// Prints the count on standard error, unless it is zero.
    pub fn announce(&self) {
        if !self.records.is_empty() {
            warn(&format!(
                "This gives up {} of {}.",
                counted(self.known(), "corrupt record"),
                self.names(self.records.keys())
            ));
        }
        if !self.uncounted.is_empty() {
            warn(&format!(
                "The number of corrupt records is unknown in {}: the partition is offline, or its leader \
                 has not described it, which takes Describe on the cluster.",
                self.names(self.uncounted.iter())
            ));
        }
    }
}
