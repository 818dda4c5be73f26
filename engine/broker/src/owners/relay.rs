//! Carries messages to the console's thread: those of other nodes' consoles, which travel over the links
//! that replicate and may be lost, and the requests of clients for this node's conditions.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_base::NodeId;
use highwater_health::Condition;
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
    /// The last conditions of the node, and a time before their evaluation.
    pub(crate) health: Option<(u64, Arc<[Condition]>)>,
    /// The latest time from which a client wants them, and whether the console has yet to learn it.
    health_wanted: Option<(u64, bool)>,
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

    /// The conditions, if they were evaluated after this time. Otherwise the console is asked for them.
    pub(crate) fn health_since(&mut self, since_ns: u64) -> Option<Arc<[Condition]>> {
        if let Some((_, report)) = self.health.as_ref().filter(|it| it.0 >= since_ns) {
            return Some(Arc::clone(report));
        }
        if self.health_wanted.is_none_or(|it| it.0 < since_ns) {
            let collector = self.collector.take();
            self.health_wanted = Some((since_ns, collector.is_none()));
            if let Some(question) = collector {
                question.answer(Answer::Found(Found::HealthWanted(since_ns)));
            }
        }
        None
    }

    pub(crate) fn pop(&mut self) -> Option<Found> {
        if let Some((since_ns, is_new @ true)) = &mut self.health_wanted {
            *is_new = false;
            return Some(Found::HealthWanted(*since_ns));
        }
        self.waiting.pop_front()
    }
}

pub(crate) fn relay_to(core: &mut Core, node: NodeId, bytes: &[u8]) -> bool {
    core.stop.is_active() && NodeCall::Console(bytes.to_vec()).send(core, node)
}
