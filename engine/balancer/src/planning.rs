//! Runs the goals in order. They are `async` only so that a shard can compute a plan in slices; they wait
//! for nothing.

use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use crate::Layout;
use crate::draft::{Draft, Role, Shift};

/// A partition gets other replicas, or another preferred leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    /// What has to be copied.
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub moves: Vec<Move>,
    /// The counts per node were even. The reason for the moves may then pass by itself.
    pub is_for_load: bool,
}

/// A plan that is being computed.
pub struct Planning(Pin<Box<dyn Future<Output = Plan> + Send>>);

impl std::fmt::Debug for Planning {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Planning")
    }
}

impl Planning {
    #[must_use]
    pub fn new(layout: Layout) -> Planning {
        Planning(Box::pin(pursue_goals(layout)))
    }

    /// Does a bounded amount of work. Do not call it again once it has returned the plan.
    pub fn step(&mut self) -> Poll<Plan> {
        self.0
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
    }
}

async fn pursue_goals(layout: Layout) -> Plan {
    let mut draft = Draft::new(layout).await;
    draft.place_replicas().await;
    draft.place_leaders().await;
    let is_for_load = draft.changes == 0;
    draft.exchange(Role::Replica).await;
    // An exchanged replica may have been the preferred leader.
    draft.place_leaders().await;
    draft.exchange(Role::Leader).await;
    Plan {
        moves: draft.into_moves().await,
        is_for_load,
    }
}

fn finish<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        if let Poll::Ready(result) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return result;
        }
    }
}

/// Computes a plan at once.
#[must_use]
pub fn plan(layout: Layout) -> Plan {
    finish(pursue_goals(layout))
}

/// The moves that take all replicas off a node, pinned or not. A partition for which no other node is left
/// gets one replica less, which may leave none: the caller decides whether that is acceptable.
#[must_use]
pub fn drain(layout: Layout, node: i32) -> Vec<Move> {
    let mut draft = finish(Draft::new(layout));
    let from = draft.number_of(node);
    for row in 0..draft.rows.len() {
        if draft.rows[row].nodes.contains(&from) {
            match draft.best_node(row, Some(from)) {
                Some(to) => draft.apply(Role::Replica, Shift { row, from, to }),
                None => draft.change(row, |nodes| nodes.retain(|it| *it != from)),
            }
        }
    }
    finish(draft.into_moves())
}
