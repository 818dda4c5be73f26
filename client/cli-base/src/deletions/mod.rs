//! Previews of deletions: how many records a change would delete, and how that could be undone.
//!
//! Every command and the console describe their change as a [`Proposal`]. Any broker lists the partitions
//! that it affects, and their leaders count. A preview never fails: what it cannot learn is unknown.

mod call;
mod forecast;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::calls::{AlterConfigs, ConfigOperation, ConfigResource, Target};
use highwater_client::driver::on_tokio::Client;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

pub use self::call::PreviewDeletion;
use self::forecast::Retry;
pub use self::forecast::{Count, Forecast, PartitionForecast};

/// A little more than a broker waits for its bucket.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);
/// The time that a survey spends on requests which yield no count.
const RETRY_BUDGET: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The keys that can delete records, without the prefix of their broker keys. Others need no preview.
const DELETING_KEYS: [&str; 7] = [
    "cleanup.policy",
    "min.compaction.lag.ms",
    "mirror.local.keys",
    "remote.storage.enable",
    "retention.bytes",
    "retention.floor.ms",
    "retention.ms",
];

/// Keys with their new values. `None` unsets a key.
pub type Settings = Vec<(String, Option<String>)>;

/// A change that may delete records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Proposal {
    TopicSettings {
        topic: String,
        settings: Settings,
    },
    /// The defaults of one broker, or of all.
    BrokerSettings {
        broker: Option<i32>,
        settings: Settings,
    },
    DeleteTopic {
        topic: String,
    },
    /// `before` has partitions with their first offsets to keep.
    DeleteRecords {
        topic: String,
        before: Vec<(i32, i64)>,
    },
}

impl Proposal {
    /// The change of a request that only sets and unsets keys.
    pub fn of_settings(call: &AlterConfigs) -> Proposal {
        let settings = Vec::from_iter(call.changes.iter().map(|change| match &change.operation {
            ConfigOperation::Set(value) => (change.name.clone(), Some(value.clone())),
            _ => (change.name.clone(), None),
        }));
        match call.resource.clone() {
            ConfigResource::Topic(topic) => Proposal::TopicSettings { topic, settings },
            ConfigResource::Broker(id) => Proposal::BrokerSettings {
                broker: Some(id),
                settings,
            },
            ConfigResource::AllBrokers => Proposal::BrokerSettings {
                broker: None,
                settings,
            },
        }
    }

    fn settings(&self) -> Option<&Settings> {
        match self {
            Proposal::TopicSettings { settings, .. }
            | Proposal::BrokerSettings { settings, .. } => Some(settings),
            Proposal::DeleteTopic { .. } | Proposal::DeleteRecords { .. } => None,
        }
    }

    /// False if the change deletes nothing in any cluster.
    pub fn may_delete(&self) -> bool {
        self.settings()
            .is_none_or(|settings| settings.iter().any(|(key, _)| is_deleting(key)))
    }

    /// Whether the change itself says which records of which topic are to go. Of the settings, only a
    /// topic's own retention limit does. With any other, that depends on values that are not named.
    pub fn names_its_deletion(&self) -> bool {
        let is_limit = |(key, value): &(String, Option<String>)| {
            value.is_some() && matches!(&key[..], "retention.ms" | "retention.bytes")
        };
        match self {
            Proposal::TopicSettings { settings, .. } => settings
                .iter()
                .all(|setting| is_limit(setting) || !is_deleting(&setting.0)),
            Proposal::BrokerSettings { .. } => false,
            Proposal::DeleteTopic { .. } | Proposal::DeleteRecords { .. } => true,
        }
    }
}

/// Whether a topic key or a broker key can delete records.
fn is_deleting(key: &str) -> bool {
    DELETING_KEYS.contains(
        &key.trim_start_matches("log.")
            .trim_start_matches("cleaner."),
    )
}

/// The way to the brokers: a client's connections, or the console's relay.
pub trait Brokers {
    /// Asks the broker with this id, or any. The error is shown to the user.
    fn ask(
        &self,
        broker: Option<i32>,
        call: PreviewDeletion,
    ) -> impl Future<Output = Result<Forecast, String>>;
}

impl Brokers for Client {
    async fn ask(&self, broker: Option<i32>, call: PreviewDeletion) -> Result<Forecast, String> {
        let target = broker.map_or(Target::Any, Target::Broker);
        self.call(target, &call)
            .await
            .map_err(|error| error.to_string())
    }
}

/// What one change would delete.
pub async fn preview(brokers: &impl Brokers, proposal: &Proposal) -> Forecast {
    Survey::new(brokers).preview(proposal).await
}

/// Previews several changes, and waits only once for a broker that is down.
pub struct Survey<'a, B> {
    brokers: &'a B,
    /// The brokers that have failed, and how.
    failed: BTreeMap<i32, String>,
    retry_budget: Duration,
}

/// The partitions without a count, by the broker to ask for them.
type Pending = BTreeMap<Option<i32>, Vec<PartitionForecast>>;

impl<'a, B: Brokers> Survey<'a, B> {
    pub fn new(brokers: &'a B) -> Survey<'a, B> {
        Survey {
            brokers,
            failed: BTreeMap::new(),
            retry_budget: RETRY_BUDGET,
        }
    }

    /// What a change would delete.
    pub async fn preview(&mut self, proposal: &Proposal) -> Forecast {
        let (mut total, mut pending) = (Forecast::default(), Pending::new());
        if !proposal.may_delete() {
            return total;
        }
        match self.ask(None, proposal, None).await {
            Ok(response) => sort_rows(response, None, &mut total, &mut pending),
            Err(why) => return Forecast::unknown(why),
        }

        while !pending.is_empty() {
            let (began, settled) = (Instant::now(), total.partitions.len());
            for (broker, rows) in std::mem::take(&mut pending) {
                let response = self.ask_again(broker, proposal, rows).await;
                sort_rows(response, broker, &mut total, &mut pending);
            }
            if total.partitions.len() > settled {
                continue;
            }

            // Leaders may be loading from the bucket, or taking over.
            self.retry_budget = self
                .retry_budget
                .saturating_sub(began.elapsed() + RETRY_BACKOFF);
            if self.retry_budget.is_zero() {
                break;
            }
            sleep(RETRY_BACKOFF).await;
        }
        total.partitions.extend(pending.into_values().flatten());
        total
    }

    /// The result has exactly the partitions of `rows`, whatever the broker sends.
    async fn ask_again(
        &mut self,
        broker: Option<i32>,
        proposal: &Proposal,
        rows: Vec<PartitionForecast>,
    ) -> Forecast {
        let key = |row: &PartitionForecast| (row.topic.clone(), row.partition);
        let only = rows.iter().map(key).collect();
        let (mut response, why) = match self.ask(broker, proposal, Some(only)).await {
            Ok(response) => (response, "its leader has other settings".to_owned()),
            Err(why) => (Forecast::default(), why),
        };

        let mut received =
            BTreeMap::from_iter(response.partitions.drain(..).map(|row| (key(&row), row)));
        for row in rows {
            let found = received.remove(&key(&row));
            let missing = || PartitionForecast {
                count: Err(why.clone()),
                retry: None,
                ..row
            };
            response.partitions.push(found.unwrap_or_else(missing));
        }
        response
    }

    async fn ask(
        &mut self,
        broker: Option<i32>,
        proposal: &Proposal,
        only: Option<Vec<(String, i32)>>,
    ) -> Result<Forecast, String> {
        if let Some(why) = broker.and_then(|id| self.failed.get(&id)) {
            return Err(why.clone());
        }
        let call = PreviewDeletion {
            proposal: proposal.clone(),
            only,
        };
        let result = timeout(RESPONSE_TIMEOUT, self.brokers.ask(broker, call)).await;
        let result = result.unwrap_or_else(|_| Err("the broker does not respond".to_owned()));
        if let (Some(id), Err(why)) = (broker, &result) {
            self.failed.insert(id, why.clone());
        }
        result
    }
}

/// Adds the final rows of a broker's response to `total`, and the others to `pending`.
fn sort_rows(
    mut response: Forecast,
    from: Option<i32>,
    total: &mut Forecast,
    pending: &mut Pending,
) {
    for row in std::mem::take(&mut response.partitions) {
        match row.retry {
            None => total.partitions.push(row),
            Some(Retry::Later) => pending.entry(from).or_default().push(row),
            Some(Retry::At(leader)) => pending.entry(Some(leader)).or_default().push(row),
        }
    }
    total.extend(response);
}
