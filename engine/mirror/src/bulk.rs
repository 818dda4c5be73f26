//! Questions about many partitions, topics or groups, in a number of round trips that does not grow with
//! them. Each resource gets its own result, so one that fails does not hide the others.

pub(crate) mod groups;
pub(crate) mod partitions;
pub(crate) mod settings;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use highwater_base::ErrorCode;
use highwater_client::calls::{Call, Target};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::{ClientError, ErrorKind};

/// The requests that are in flight together, where one cannot name several resources. A link takes 512.
const PIPELINED_MAX: usize = 400;
/// How often a resource is asked for while its leader or coordinator moves or loads.
const ATTEMPTS_MAX: usize = 10;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(crate) type Results<K, T> = BTreeMap<K, Result<T, ClientError>>;

/// Runs a task for each item, many at a time. The first runs alone, so that it opens the connections.
pub(crate) async fn pipelined<I, T>(
    items: impl IntoIterator<Item = I>,
    task: impl AsyncFn(I) -> T,
) -> Vec<T> {
    let mut items = items.into_iter();
    let Some(first) = items.next() else {
        return Vec::new();
    };
    let mut results = vec![task(first).await];
    let rest = stream::iter(items).map(|item| task(item));
    results.extend(rest.buffered(PIPELINED_MAX).collect::<Vec<T>>().await);
    results
}

/// The result for a resource that a response has left out.
fn missing() -> ClientError {
    ClientError::Protocol {
        address: "a broker".into(),
        reason: "its response leaves out a part of the request".into(),
    }
}

/// Removes and returns the result of a resource.
pub(crate) fn take<K: Ord + std::borrow::Borrow<Q>, Q: Ord + ?Sized, T>(
    results: &mut Results<K, T>,
    key: &Q,
) -> Result<T, ClientError> {
    results.remove(key).unwrap_or_else(|| Err(missing()))
}

/// Asks each broker for its keys, all brokers at the same time.
///
/// An old version of an API names only one resource, and its call then covers only the first key. The
/// others follow in requests of their own.
async fn at_brokers<R, K, T, C>(
    client: &Client<R>,
    keys: Vec<(Option<i32>, K)>,
    call_of: impl Fn(Vec<K>) -> C,
) -> Results<K, T>
where
    R: Runtime,
    K: Clone + Ord,
    C: Call<Answer = Results<K, T>>,
{
    let mut by_broker = BTreeMap::<_, Vec<K>>::new();
    for (broker, key) in keys {
        by_broker.entry(broker).or_default().push(key);
    }

    let ask = async |broker: Option<i32>, keys: Vec<K>| {
        let target = broker.map_or(Target::Any, Target::Broker);
        let found = client.call(target, &call_of(keys.clone())).await;
        found.unwrap_or_else(|error| {
            keys.into_iter()
                .map(|key| (key, Err(error.clone())))
                .collect()
        })
    };
    let of_brokers = by_broker.into_iter().map(async |(broker, keys)| {
        let mut found = ask(broker, keys.clone()).await;
        let left = keys.iter().filter(|key| !found.contains_key(key)).cloned();
        let singles = stream::iter(Vec::from_iter(left)).map(|key| ask(broker, vec![key]));
        for single in singles.buffered(PIPELINED_MAX).collect::<Vec<_>>().await {
            found.extend(single);
        }
        Vec::from_iter(keys.into_iter().map(|key| {
            let result = take(&mut found, &key);
            (key, result)
        }))
    });
    join_all(of_brokers).await.into_iter().flatten().collect()
}

/// Whether an error ends within moments. The client has retried a lost connection already.
fn passes_soon(error: &ClientError) -> bool {
    let lasts = [
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::UnstableOffsetCommit,
        ErrorCode::KafkaStorageError,
    ];
    match error.code() {
        Some(code) => error.kind() == ErrorKind::Retriable && !lasts.contains(&code),
        None => matches!(error, ClientError::NoLeader { .. }),
    }
}

/// Repeats an attempt for the keys whose errors pass soon. Its second argument is true in a repetition.
async fn until_settled<R: Runtime, K: Clone + Ord, T>(
    keys: Vec<K>,
    attempt: impl AsyncFn(Vec<K>, bool) -> Results<K, T>,
) -> Results<K, T> {
    let mut results = attempt(keys, false).await;
    for _ in 1..ATTEMPTS_MAX {
        let failed = results
            .iter()
            .filter(|(_, it)| it.as_ref().is_err_and(passes_soon));
        let keys = Vec::from_iter(failed.map(|(key, _)| key.clone()));
        if keys.is_empty() {
            break;
        }
        R::sleep(RETRY_PAUSE).await;
        results.extend(attempt(keys, true).await);
    }
    results
}
