//! Has every node remove its copies of erased records, for `topic erase` and `tier purge`.
//!
//! A *round* asks all nodes once. A node wipes its journals only after a round has found its other files
//! clean, because a replica that catches up passes the old records through its journal again.

mod call;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use highwater_client::calls::{DescribeCluster, DescribedBroker, Target};
use highwater_client::driver::on_tokio::Client;
use highwater_client::{ClientError, ErrorCode};

pub(crate) use self::call::{EraseCopies, Extent, FoundCopy, NodeReport, Place};
use crate::CommandError;
use crate::output::{counted, line, size};

/// A node that takes longer counts as unknown in this round.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The copies that a text names. It counts the others.
const LISTED_MAX: usize = 20;

/// How far the wipe of a node's journals is.
#[derive(Clone, Copy, Debug, Default)]
enum Journal {
    /// The node's other files are not known to be clean.
    #[default]
    NotDue,
    Due,
    /// By the node's own clock.
    WipedSince(i64),
}

/// The state of an erasure between its rounds.
pub(crate) struct Nodes {
    pub request: EraseCopies,
    journals: BTreeMap<i32, Journal>,
    /// The copies that the nodes have removed so far.
    pub removed: Vec<FoundCopy>,
    /// The files of earlier topics of this name, as of the last round. No round removes them.
    pub earlier: Vec<FoundCopy>,
    /// The files with both deleted and live records, as of the last round. No round removes them either.
    pub shared: Vec<FoundCopy>,
    /// The nodes that have responded in the last round.
    pub checked: BTreeSet<i32>,
    pub uses_bucket: bool,
    /// The time of the topic's last purge that any node has reported.
    pub purged_ms: i64,
}

impl Nodes {
    /// Its rounds only count, until `request.validate_only` is cleared.
    pub fn new(topic: Option<String>) -> Nodes {
        Nodes {
            request: EraseCopies {
                topic,
                validate_only: true,
                ..EraseCopies::default()
            },
            journals: BTreeMap::new(),
            removed: Vec::new(),
            earlier: Vec::new(),
            shared: Vec::new(),
            checked: BTreeSet::new(),
            uses_bucket: false,
            purged_ms: 0,
        }
    }

    /// Returns all that is left or unknown. An empty list means that every node is clean.
    ///
    /// # Errors
    /// A node has rejected the erasure.
    pub async fn round(&mut self, client: &Client) -> Result<Vec<FoundCopy>, CommandError> {
        self.checked.clear();
        self.earlier.clear();
        self.shared.clear();
        let brokers = match list_brokers(client).await {
            Ok(brokers) if !brokers.is_empty() => brokers,
            Ok(_) => return Ok(vec![unknown(None, "it lists no node")]),
            Err(error) => return Ok(vec![unknown(None, &error.to_string())]),
        };

        let responses = join_all(brokers.iter().map(|it| self.ask(client, it))).await;
        let mut left = Vec::new();
        for (broker, response) in brokers.iter().zip(responses) {
            match response? {
                Ok(report) => left.extend(self.take_report(broker.id, report)),
                Err(reason) => {
                    self.journals.remove(&broker.id);
                    left.push(unknown(Some(broker.id), &reason));
                }
            }
        }
        Ok(left)
    }

    /// The inner error says why the node's state is unknown.
    async fn ask(
        &self,
        client: &Client,
        broker: &DescribedBroker,
    ) -> Result<Result<NodeReport, String>, ClientError> {
        if broker.fenced {
            return Ok(Err("it is down".to_owned()));
        }

        let (wipes_journal, since_ns) = match self.journals.get(&broker.id) {
            None | Some(Journal::NotDue) => (false, None),
            Some(Journal::Due) => (true, None),
            Some(Journal::WipedSince(ns)) => (true, Some(*ns)),
        };
        let call = EraseCopies {
            wipes_journal,
            since_ns,
            ..self.request.clone()
        };
        let response = client.call(Target::Broker(broker.id), &call);
        match tokio::time::timeout(RESPONSE_TIMEOUT, response).await {
            Ok(Ok(report)) => Ok(Ok(report)),
            Ok(Err(error)) if is_rejection(&error) => Err(error),
            Ok(Err(ClientError::NoCommonVersion { .. })) => {
                Ok(Err("its release cannot erase; upgrade it".to_owned()))
            }
            Ok(Err(error)) => Ok(Err(error.to_string())),
            Err(_) => Ok(Err("it does not respond".to_owned())),
        }
    }

    fn take_report(&mut self, node: i32, report: NodeReport) -> Vec<FoundCopy> {
        self.checked.insert(node);
        self.uses_bucket |= report.uses_bucket;
        self.purged_ms = self.purged_ms.max(report.purged_ms);
        self.request.deleted_topics.extend(report.deleted_topics);

        let of_node = report.copies.into_iter().map(|copy| FoundCopy {
            node: Some(node),
            ..copy
        });
        let mut own: Vec<_> = of_node.collect();
        self.earlier
            .extend(own.extract_if(.., |it| it.place == Place::EarlierTopic));
        self.shared
            .extend(own.extract_if(.., |it| it.place == Place::SharedFile));

        // A last copy may stay for good, and nothing of it returns to the journal.
        let is_file = |copy: &FoundCopy| copy.place != Place::Journal && !copy.may_be_last;
        let has_files = own.iter().any(is_file);
        let (removed, mut left): (Vec<_>, Vec<_>) =
            own.into_iter().partition(|copy| copy.is_removed);
        self.removed.extend(removed);
        if self.request.validate_only {
            return left;
        }

        let journal = match report.since_ns {
            _ if has_files => Journal::NotDue,
            None => Journal::Due,
            Some(ns) => Journal::WipedSince(ns),
        };
        if left.iter().all(|copy| copy.may_be_last) && !matches!(journal, Journal::WipedSince(_)) {
            left.push(FoundCopy {
                node: Some(node),
                ..FoundCopy::new(Place::Journal, "its journal is not overwritten yet")
            });
        }
        self.journals.insert(node, journal);
        left
    }
}

async fn list_brokers(client: &Client) -> Result<Vec<DescribedBroker>, ClientError> {
    client.refresh(Some(Vec::new())).await?;
    Ok(client.call(Target::Any, &DescribeCluster).await?.brokers)
}

fn is_rejection(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::ClusterAuthorizationFailed | ErrorCode::PolicyViolation)
    )
}

fn unknown(node: Option<i32>, reason: &str) -> FoundCopy {
    let detail = match node {
        Some(_) => format!("not checked, because {reason}"),
        None => format!("the cluster's nodes are unknown: {reason}"),
    };
    FoundCopy {
        node,
        ..FoundCopy::new(Place::Node, detail)
    }
}

/// The copies in quarantine and the superseded files among some findings.
pub(crate) fn set_aside(copies: &[FoundCopy]) -> Vec<FoundCopy> {
    let found = copies.iter().filter(|copy| copy.place == Place::SetAside);
    found.cloned().collect()
}

/// For example "2 set-aside items (4 kB)".
pub(crate) fn count_of(copies: &[FoundCopy]) -> String {
    let bytes = size(copies.iter().map(|copy| copy.bytes).sum());
    format!(
        "{} ({bytes})",
        counted(copies.len() as u64, "set-aside item")
    )
}

/// A heading and an indented line for each copy; nothing without copies.
pub(crate) fn listing(heading: &str, copies: &[FoundCopy]) -> String {
    if copies.is_empty() {
        return String::new();
    }

    let mut text = line(heading);
    for copy in copies.iter().take(LISTED_MAX) {
        text += &line(&format!("  {}", copy.text()));
    }
    if copies.len() > LISTED_MAX {
        text += &line(&format!("  and {} more", copies.len() - LISTED_MAX));
    }
    text
}
