//! Plans with [`highwater_balancer`], from the controller's own input where the broker reports that.

use highwater_balancer::{Layout, Move, NodeState};
use highwater_client::driver::on_tokio::Client;

use crate::CommandError;
use crate::cluster::balancer;
use crate::output::warn;

/// A partition and its replicas, the preferred leader first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub topic: String,
    pub partition: i32,
    pub brokers: Vec<i32>,
}

fn places(moves: Vec<Move>) -> Vec<Place> {
    let mut places = Vec::from_iter(moves.into_iter().map(|it| Place {
        topic: it.topic,
        partition: it.partition,
        brokers: it.to,
    }));
    places.sort();
    places
}

#[derive(Clone, Debug, Default)]
pub struct Input {
    pub layout: Layout,
    /// Whether pins and drained nodes count. In an upgraded cluster they do once an operator has turned the
    /// balancer on or off.
    pub remembers: bool,
    /// Running nodes whose drain has ended. The balancer leaves them empty, but commands may use them.
    spare: Vec<i32>,
}

impl Input {
    fn with_spare_nodes(&self) -> Layout {
        let mut layout = self.layout.clone();
        layout
            .nodes
            .iter_mut()
            .filter(|it| self.spare.contains(&it.id))
            .for_each(|it| it.state = NodeState::Active);
        layout
    }

    /// Returns the drained nodes that get replicas to service.
    pub async fn resume_targets(
        &self,
        client: &Client,
        moves: &[Place],
        is_trial: bool,
    ) -> Result<(), CommandError> {
        for node in self
            .spare
            .iter()
            .filter(|node| moves.iter().any(|it| it.brokers.contains(node)))
        {
            warn(&format!(
                "node {node} was drained, and this plan returns it to service"
            ));
            if !is_trial {
                balancer::set_mode(client, *node, None).await?;
            }
        }
        Ok(())
    }
}

pub async fn input(client: &Client) -> Result<Input, CommandError> {
    let known = super::layout::Layout::fetch(client).await?;
    let Some(mut report) = balancer::whole_report(client).await? else {
        return Ok(Input {
            layout: known.for_plans(),
            ..Input::default()
        });
    };
    if report.is_undecided {
        report
            .layout
            .topics
            .iter_mut()
            .flat_map(|it| &mut it.1)
            .for_each(|it| it.is_pinned = false);
        let drained = report
            .layout
            .nodes
            .iter_mut()
            .filter(|it| known.is_being_drained(it.id));
        drained.for_each(|it| it.state = NodeState::Drained);
    }
    let drained = report
        .layout
        .nodes
        .iter()
        .filter(|it| it.state == NodeState::Drained)
        .map(|it| it.id);
    let spare = drained
        .filter(|it| known.is_up(*it) && !known.is_being_drained(*it))
        .collect();
    Ok(Input {
        layout: report.layout,
        remembers: !report.is_undecided,
        spare,
    })
}

/// `topics` are sorted; without any, all may move.
pub fn balance(
    input: &Input,
    topics: Option<&[String]>,
    factor: Option<usize>,
) -> Result<Vec<Place>, CommandError> {
    let mut layout = input.with_spare_nodes();
    for node in layout
        .nodes
        .iter()
        .filter(|it| matches!(it.state, NodeState::Drained | NodeState::Maintenance))
    {
        warn(&format!(
            "node {0} is {1} and left out until `highwater cluster resume {0}`",
            node.id,
            node.state.words()
        ));
    }
    crate::cluster::balancer::space_notes(&layout).for_each(|it| warn(&it));
    let (nodes, mut pinned) = (layout.active_nodes().count(), 0);
    if let Some(factor) = factor.filter(|it| !(1..=nodes).contains(it)) {
        return Err(CommandError::Failed(format!(
            "a partition cannot have {factor} replicas; allowed are 1 to {nodes}, the number of brokers"
        )));
    }
    for (name, partitions) in &mut layout.topics {
        for partition in partitions {
            if topics.is_none_or(|it| it.binary_search(name).is_ok()) {
                partition.factor = factor.unwrap_or(partition.factor);
                pinned += usize::from(partition.is_pinned);
            } else {
                (partition.is_pinned, partition.factor) = (true, partition.replicas.len());
            }
        }
    }
    if pinned > 0 {
        warn(&format!(
            "partitions that were placed by hand and stay until `highwater partition unpin`: {pinned}"
        ));
    }
    Ok(places(highwater_balancer::plan(layout).moves))
}

/// With `fewer`, a partition for which no other node is left continues with one replica less.
pub fn drain(input: &Input, leaving: i32, fewer: bool) -> Result<Vec<Place>, CommandError> {
    let layout = input.with_spare_nodes();
    let others = layout.active_nodes().filter(|it| it.id != leaving).count();
    let mut moves = highwater_balancer::drain(input.layout.clone(), leaving);
    if moves.iter().any(|it| it.to.len() < it.from.len()) {
        moves = highwater_balancer::drain(layout, leaving);
    }
    match moves
        .iter()
        .find(|it| it.to.is_empty() || it.to.len() < it.from.len() && !fewer)
    {
        None => Ok(places(moves)),
        Some(Move {
            topic,
            partition,
            from,
            ..
        }) => Err(CommandError::Failed(format!(
            "{topic}-{partition} has {} replicas, and without broker {leaving} there are {others} brokers: \
             add one first, or reduce the replication factor (--fewer-replicas)",
            from.len()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use highwater_balancer::{Node, Partition};

    use super::*;

    #[test]
    fn too_few_nodes_are_an_error() {
        let nodes = [1, 2, 3].map(|id| Node {
            id,
            rack: None,
            cores: 1,
            disk: None,
            state: NodeState::Active,
        });
        let mut layout = Layout {
            nodes: nodes.into(),
            ..Layout::default()
        };
        layout.push(
            "t",
            Partition {
                replicas: vec![1, 3, 2],
                factor: 3,
                ..Partition::default()
            },
        );
        let input = Input {
            layout,
            ..Input::default()
        };
        assert!(
            drain(&input, 3, false)
                .expect_err("two are left")
                .to_string()
                .contains("add one first")
        );
        assert_eq!(
            drain(&input, 3, true).expect("it is allowed")[0].brokers,
            [1, 2]
        );
        assert!(
            balance(&input, None, Some(4))
                .expect_err("there are three")
                .to_string()
                .contains("allowed are 1 to 3")
        );
    }
}
