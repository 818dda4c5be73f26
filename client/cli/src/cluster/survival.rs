//! Which failures the controller and the partitions would survive now, for `cluster status` and `can-stop`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_client::calls::{DescribeTopicKey, DescribeVoterProgress, DescribeVoters, Target};
use highwater_client::driver::on_tokio::Client;
use serde_json::{Value, json};

use crate::CommandError;
use crate::output::counted;
use crate::partition::layout::Layout;

const TOPICS_PER_REQUEST: usize = 500;
/// A voter is in sync if it stores the committed metadata within this time.
const CATCH_UP_MS: u64 = 1_000;
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

/// The nodes that keep the metadata or one partition available.
#[derive(Debug)]
pub(super) struct Quorum {
    /// `None` for the metadata voters.
    pub partition: Option<String>,
    pub members: Vec<i32>,
    /// The members that are up and in sync.
    pub present: Vec<i32>,
    pub needed: usize,
}

impl Quorum {
    /// How many of the present members remain without these nodes.
    pub fn left_without(&self, nodes: &[i32]) -> usize {
        self.present.iter().filter(|it| !nodes.contains(it)).count()
    }

    fn name(&self) -> &str {
        self.partition.as_deref().unwrap_or("the controller")
    }
}

/// Those of the voters that keep up with the metadata log. A node with a full disk may be up and store
/// nothing.
async fn keeping_up(client: &Client, voters: Vec<i32>) -> Result<Vec<i32>, CommandError> {
    let deadline = client.now().plus_ms(CATCH_UP_MS);
    let mut goal = None;
    loop {
        let progress = client
            .call(Target::Controller, &DescribeVoterProgress)
            .await?;
        let goal = *goal.get_or_insert(progress.committed);
        let has_all = |voter: &i32| {
            let mut ends = progress.ends.iter();
            ends.any(|(node, end)| node == voter && *end >= goal)
        };

        let current = Vec::from_iter(voters.iter().copied().filter(has_all));
        if current.len() == voters.len() || client.now().reached(deadline) {
            return Ok(current);
        }
        // The latest records may be committed without a voter that is about to store them.
        tokio::time::sleep(CATCH_UP_POLL).await;
    }
}

/// The voters, and then the partitions that have a replica on a node for which `is_meant` holds.
pub(super) async fn quorums(
    client: &Client,
    layout: &Layout,
    is_meant: impl Fn(i32) -> bool,
) -> Result<Vec<Quorum>, CommandError> {
    // Another node may be cut off from the controller, or have outdated metadata.
    let voters = client.call(Target::Controller, &DescribeVoters).await?;
    let voters = Vec::from_iter(voters.into_iter().map(|(id, ..)| id));
    let up = |nodes: &[i32]| {
        nodes
            .iter()
            .copied()
            .filter(|it| layout.is_up(*it))
            .collect()
    };
    let mut quorums = vec![Quorum {
        partition: None,
        present: keeping_up(client, up(&voters)).await?,
        needed: voters.len() / 2 + 1,
        members: voters,
    }];

    let partitions = layout
        .served()
        .filter(|(_, it)| it.replicas.iter().any(|it| is_meant(*it)));
    let partitions = Vec::from_iter(partitions);
    let mut topics = Vec::from_iter(partitions.iter().map(|(topic, _)| topic.to_string()));
    topics.dedup();
    let mut minimums = BTreeMap::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let call = DescribeTopicKey {
            key: "min.insync.replicas".to_owned(),
            topics: topics.to_vec(),
        };
        minimums.extend(client.call(Target::Controller, &call).await?);
    }

    for (topic, partition) in partitions {
        // A topic without the key was deleted meanwhile.
        let minimum = minimums.get(topic).and_then(|it| it.parse().ok());
        let replicas = partition.replicas.len();
        quorums.push(Quorum {
            partition: Some(format!("{topic}-{}", partition.index)),
            present: up(&partition.in_sync),
            needed: replicas.div_ceil(2).max(minimum.unwrap_or(1)).min(replicas),
            members: partition.replicas,
        });
    }
    Ok(quorums)
}

/// The failures after which the controller and every partition would still be available.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Survival {
    pub voters: Vec<i32>,
    /// Any nodes, up to this many.
    nodes: usize,
    /// What would stop if one more failed.
    weakest: String,
    /// For each rack, what would stop without it.
    racks: BTreeMap<String, Option<String>>,
}

impl Survival {
    /// `racks` has the rack of each node that has one.
    pub fn of(quorums: &[Quorum], racks: &BTreeMap<i32, &str>) -> Survival {
        let spare = |it: &&Quorum| it.present.len().checked_sub(it.needed);
        let weakest = quorums
            .iter()
            .min_by_key(spare)
            .expect("the voters are a quorum");

        let mut victims = BTreeMap::from_iter(racks.values().map(|rack| (*rack, None)));
        for quorum in quorums {
            let of_members = quorum.present.iter().filter_map(|node| racks.get(node));
            for rack in BTreeSet::from_iter(of_members.clone()) {
                let inside = of_members.clone().filter(|it| *it == rack).count();
                if quorum.present.len() - inside < quorum.needed {
                    victims
                        .entry(rack)
                        .or_default()
                        .get_or_insert(quorum.name());
                }
            }
        }
        // What is unavailable already survives nothing.
        let stopped = spare(&weakest).is_none().then(|| weakest.name());
        let victims = victims.into_iter();

        let mut voters = quorums[0].members.clone();
        voters.sort_unstable();
        Survival {
            voters,
            nodes: spare(&weakest).unwrap_or(0),
            weakest: weakest.name().to_owned(),
            racks: victims
                .map(|(rack, victim)| (rack.to_owned(), victim.or(stopped).map(str::to_owned)))
                .collect(),
        }
    }

    fn racks(&self, are_survived: bool) -> Vec<&str> {
        let racks = self
            .racks
            .iter()
            .filter(|(_, victim)| victim.is_none() == are_survived);
        racks.map(|(rack, _)| &rack[..]).collect()
    }

    pub fn text(&self) -> String {
        let mut text = match self.nodes {
            0 => format!(
                "The cluster survives no node failure now: {} has no spare replica.",
                self.weakest
            ),
            nodes => format!(
                "The cluster survives the failure of any {}.",
                counted(nodes as u64, "node")
            ),
        };
        if let survived @ [_, ..] = &self.racks(true)[..] {
            text += &format!(" It survives that of rack {}.", survived.join(" or "));
        }
        let mut victims = (self.racks.iter()).filter_map(|(rack, it)| Some((rack, it.as_ref()?)));
        if let Some((rack, victim)) = victims.next() {
            let fatal = self.racks(false).join(" or ");
            text += &format!(
                " It does not survive that of rack {fatal}: without {rack}, {victim} would stop."
            );
        }
        text
    }

    pub fn document(&self) -> Value {
        json!({"nodes": self.nodes, "racks": self.racks(true), "not_racks": self.racks(false)})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quorum(partition: Option<&str>, present: &[i32], needed: usize) -> Quorum {
        Quorum {
            partition: partition.map(str::to_owned),
            members: present.to_vec(),
            present: present.to_vec(),
            needed,
        }
    }

    fn survival(voters: &[i32], replicas: &[i32]) -> Survival {
        let racks = (1..).zip(["a", "a", "a", "b", "b", "c"]).collect();
        let quorums = [quorum(None, voters, 3), quorum(Some("t-0"), replicas, 2)];
        Survival::of(&quorums, &racks)
    }

    #[test]
    fn the_weakest_quorum_decides() {
        let spread = survival(&[1, 2, 4, 5, 6], &[3, 4, 6]);
        assert_eq!(
            spread.document(),
            json!({"nodes": 1, "racks": ["a", "b", "c"], "not_racks": []})
        );

        let crowded = survival(&[1, 2, 3, 4, 6], &[3, 4, 6]);
        assert_eq!(
            crowded.text(),
            "The cluster survives the failure of any 1 node. It survives that of rack b or c. It does not \
             survive that of rack a: without a, the controller would stop."
        );

        let degraded = survival(&[1, 2, 4, 5, 6], &[3, 4]);
        assert_eq!(
            degraded.document(),
            json!({"nodes": 0, "racks": ["c"], "not_racks": ["a", "b"]})
        );

        let stopped = survival(&[1, 2, 4, 5, 6], &[3]);
        assert_eq!(
            stopped.document(),
            json!({"nodes": 0, "racks": [], "not_racks": ["a", "b", "c"]})
        );
    }
}
