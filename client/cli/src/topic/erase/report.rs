//! What `topic erase` prints.

use serde_json::{Value, json};

use crate::erasure::{FoundCopy, Nodes, count_of, listing};
use crate::output::{counted, line, listed};
use crate::topic::tiers::amount;

const BEYOND_THE_NODES: [&str; 3] = [
    "mirrors of the topic, other topics with its records, and what consumers have stored",
    "deleted topics of other names (`highwater tier purge --deleted`, `highwater log quarantine purge`)",
    "backups and snapshots of the disks, removed nodes, and the blocks that filesystems have freed",
];
const BEYOND_THE_BUCKET: [&str; 2] = [
    "former versions of objects, if the bucket has versioning, soft delete or Object Lock, and copies of \
     the bucket",
    "the caches of attached topics, for a tenth of tier_upload_interval_ms",
];

/// The plan of an erasure, and later its result.
#[derive(Debug)]
pub(super) struct Report {
    pub topic: String,
    pub keys: usize,
    /// The values that consumers could read, and their partitions.
    pub values: u64,
    pub partitions: Vec<i32>,
    pub tombstones: usize,
    /// The dropped records of any key that the bucket could restore before. `None` if that is unknown.
    pub restorable: Option<u64>,
    pub is_executed: bool,
    /// Before the execution, those that it would remove.
    pub set_aside: Vec<FoundCopy>,
    /// Copies and unchecked places. Before the execution, only silent nodes and earlier topics.
    pub left: Vec<FoundCopy>,
}

impl Report {
    pub fn is_clean(&self) -> bool {
        self.is_executed && self.left.is_empty()
    }

    fn subject(&self) -> String {
        let partitions = match self.partitions.as_slice() {
            [] => String::new(),
            [only] => format!(" in partition {only}"),
            several => format!(" in partitions {}", listed(several)),
        };
        format!(
            "{} of topic {} ({}{partitions})",
            counted(self.keys as u64, "key"),
            self.topic,
            counted(self.values, "readable value"),
        )
    }

    /// A phrase for the records whose undo the erasure ends. `None` if there are none.
    pub fn dropped(&self) -> Option<String> {
        let records = amount(self.restorable);
        (self.restorable != Some(0)).then(|| {
            format!("{records} that the topic has dropped and the bucket keeps for an undo")
        })
    }

    /// A phrase for the question, and for the dry run.
    pub fn action(&self, nodes: &Nodes) -> String {
        let mut action = format!("erase {} for good", self.subject());
        if !self.set_aside.is_empty() {
            action += &format!(", remove {}", count_of(&self.set_aside));
        }
        if let Some(dropped) = self.dropped() {
            action += &format!(", erase {dropped}");
        }
        if nodes.uses_bucket {
            action +=
                ", and replace the topic's backup, so that no earlier moment of it can be restored";
        }
        action
    }

    pub fn text(&self, nodes: &Nodes) -> String {
        let mut text = if !self.is_executed {
            line(&format!("Would {}.", self.action(nodes)))
                + &listing("Would remove:", &self.set_aside)
        } else if self.is_clean() {
            line(&format!("Erased {}.", self.subject())) + &listing("Removed:", &self.set_aside)
        } else {
            line(&format!("Not erased yet: {}.", self.subject()))
                + &listing("Removed:", &self.set_aside)
        };

        if self.is_clean() {
            text += &line("Checked:");
            text.extend(checked(nodes).iter().map(|it| line(&format!("  {it}"))));
        }
        text += &listing("Left, or unknown:", &self.left);
        text += &line("Out of this command's reach:");
        text.extend(out_of_reach(nodes).map(|it| line(&format!("  {it}"))));
        text
    }

    pub fn document(&self, nodes: &Nodes) -> Value {
        let documents = |copies: &[FoundCopy]| -> Vec<Value> {
            copies.iter().map(FoundCopy::document).collect()
        };
        json!({
            "topic": self.topic,
            "executed": self.is_executed,
            "clean": self.is_clean(),
            "keys": self.keys,
            "values": self.values,
            "partitions": self.partitions,
            "tombstones": self.tombstones,
            "restorable_records": self.restorable,
            "uses_bucket": nodes.uses_bucket,
            "checked_nodes": nodes.checked,
            "set_aside": documents(&self.set_aside),
            "left": documents(&self.left),
            "out_of_reach": out_of_reach(nodes).collect::<Vec<_>>(),
        })
    }
}

fn checked(nodes: &Nodes) -> Vec<String> {
    let ids: Vec<i32> = nodes.checked.iter().copied().collect();
    let noun = if ids.len() == 1 { "node" } else { "nodes" };
    let partitions = counted(nodes.request.extents.len() as u64, "partition");
    let mut places = vec![
        format!("the records of {partitions}, as consumers get them"),
        format!(
            "{noun} {}: segments, compacted files, journals, quarantine and superseded files",
            listed(&ids)
        ),
    ];
    places.extend(
        nodes
            .uses_bucket
            .then(|| format!("the bucket: all objects of {partitions}")),
    );
    places
}

fn out_of_reach(nodes: &Nodes) -> impl Iterator<Item = &'static str> {
    let of_bucket = BEYOND_THE_BUCKET.into_iter().filter(|_| nodes.uses_bucket);
    BEYOND_THE_NODES.into_iter().chain(of_bucket)
}
