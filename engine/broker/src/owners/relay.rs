//! Carries messages between the consoles of two nodes, over the links that replicate. Messages may be lost.

use std::collections::VecDeque;

use highwater_base::NodeId;
use highwater_ops::inspection::{Found, RELAYED_BYTES_MAX};
use highwater_ops::{Answer, OpenQuestion};

use crate::core::Core;
use crate::core::calls::NodeCall;

const WAITING_MAX: usize = 128;

/// Messages that the console has not collected, or its request for the next one.
#[derive(Debug, Default)]
pub struct Inbox {
    waiting: VecDeque<Found>,
    pub(crate) collector: Option<OpenQuestion>,
}

impl Inbox {
    pub fn push(&mut self, from: NodeId, bytes: Vec<u8>) {
        if bytes.len() <= RELAYED_BYTES_MAX && self.waiting.len() < WAITING_MAX {
            let message = Found::Inbox(from.0, bytes);
            match self.collector.take() {
                Some(question) => question.answer(Answer::Found(message)),
                None => self.waiting.push_back(message),
            }
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Found> {
        self.waiting.pop_front()
    }
}

/// Nodes understand calls since the cluster version that has transactions.
pub(crate) fn relay_to(core: &mut Core, node: NodeId, bytes: &[u8]) -> bool {
    core.stop.is_active()
        && core.has_transactions()
        && NodeCall::Console(bytes.to_vec()).send(core, node)
}
