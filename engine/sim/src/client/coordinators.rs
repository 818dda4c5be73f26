//! Finds and remembers the coordinators of groups, for clients that are not members.

use std::collections::BTreeMap;

use highwater_client::calls::{Call, FindCoordinator};
use highwater_client::connection::Response;

use super::line::{Line, may_pass};
use crate::scene::Scene;

/// See the module.
#[derive(Debug, Default)]
pub struct Coordinators {
    known: BTreeMap<String, i32>,
    /// By tag.
    waiting: BTreeMap<u64, FindCoordinator>,
}

impl Coordinators {
    /// The coordinator of a group. If it is not known, any broker is asked for it.
    pub fn of(&mut self, scene: &Scene, line: &mut Line, group: &str) -> Option<i32> {
        let known = self.known.get(group).copied();
        if known.is_none() {
            let group = group.to_owned();
            let (call, broker) = (FindCoordinator { group }, line.any_broker());
            self.waiting
                .insert(line.call(scene.now, broker, &call), call);
        }
        // A standalone node coordinates all groups, once the first request has created their topic.
        known.or_else(|| {
            self.known
                .values()
                .copied()
                .next()
                .filter(|_| scene.shape.is_standalone())
        })
    }

    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn forget(&mut self) {
        self.known.clear();
    }

    /// Takes a response, if it is one to a request made here.
    pub fn answer(&mut self, response: &Response) -> bool {
        let Some(call) = self.waiting.remove(&response.tag) else {
            return false;
        };
        if let Ok(found) = may_pass(call.decode(response.version, &response.body)) {
            self.known.insert(call.group, found.id);
        }
        true
    }

    pub fn lose(&mut self, tag: u64) {
        self.waiting.remove(&tag);
    }
}
