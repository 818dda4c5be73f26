//! The metrics of transactions.

use super::{Snapshot, per_core};
use crate::catalog::{self as metric, Metric};
use crate::figures::transactions::TopicTransactions;
use crate::text::Exposition;

type TopicValue = fn(&TopicTransactions) -> f64;

pub(super) fn expose(snapshot: &Snapshot<'_>, text: &mut Exposition) {
    let named = snapshot
        .topics
        .topics
        .iter()
        .map(|(name, topic)| (name.as_str(), &topic.transactions));
    let topics = named
        .filter(|it| *it.1 != TopicTransactions::default())
        .chain([("", &snapshot.topics.rest.transactions)]);
    let families: [(Metric, TopicValue); 3] = [
        (metric::TRANSACTIONS_OPEN, |it| it.open as f64),
        (metric::TRANSACTION_OLDEST, |it| {
            it.oldest_open_ms as f64 / 1e3
        }),
        (metric::TRANSACTIONS_RETAINED, |it| it.aborted_max as f64),
    ];
    for (family, value) in families {
        text.family(family);
        topics
            .clone()
            .for_each(|(name, topic)| text.sample(&[("topic", name)], value(topic)));
    }
    per_core(snapshot.cores, text, metric::TRANSACTIONAL_IDS, |core| {
        core.transactions.ids
    });
    per_core(
        snapshot.cores,
        text,
        metric::TRANSACTIONS_COMMITTED,
        |core| core.transactions.committed,
    );
    per_core(snapshot.cores, text, metric::TRANSACTIONS_ABORTED, |core| {
        core.transactions.aborted
    });
    per_core(
        snapshot.cores,
        text,
        metric::TRANSACTIONS_TIMED_OUT,
        |core| core.transactions.timed_out,
    );
    per_core(
        snapshot.cores,
        text,
        metric::TRANSACTION_PARTITIONS_CORRUPT,
        |core| core.transactions.corrupt_partitions,
    );
}
