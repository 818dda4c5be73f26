//! A client at the end of a run: it asks every node for its topics, and every group for its offsets.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::calls::{Call, FetchMetadata};
use highwater_client::connection::Response;

use super::Role;
use super::coordinators::Coordinators;
use super::line::Line;
use super::offsets::OffsetRequests;
use crate::scene::Scene;

/// See the module.
pub struct Auditor {
    /// Brokers that are still to be asked, and by tag those that have been.
    brokers: Vec<i32>,
    listing: BTreeMap<u64, i32>,
    /// The same for groups.
    groups: BTreeSet<String>,
    fetching: Vec<String>,
    has_failed: bool,
    coordinators: Coordinators,
    offsets: OffsetRequests,
}

impl Auditor {
    pub fn new(scene: &Scene) -> Auditor {
        Auditor {
            brokers: (1..=scene.shape.nodes as i32).collect(),
            listing: BTreeMap::new(),
            groups: scene.oracle.offsets.groups(),
            fetching: Vec::new(),
            has_failed: false,
            coordinators: Coordinators::default(),
            offsets: OffsetRequests::new(0),
        }
    }
}

impl Role for Auditor {
    fn step(&mut self, scene: &mut Scene, line: &mut Line) {
        for broker in self.brokers.drain(..) {
            let tag = line.call(scene.now, broker, &FetchMetadata { topics: None });
            self.listing.insert(tag, broker);
        }
        if !self.coordinators.is_idle() || !self.offsets.is_idle() {
            return;
        }
        let fetched = std::mem::take(&mut self.fetching);
        match std::mem::take(&mut self.has_failed) {
            true => self.coordinators.forget(),
            false => self.groups.retain(|group| !fetched.contains(group)),
        }
        for group in &self.groups {
            if let Some(broker) = self.coordinators.of(scene, line, group) {
                self.offsets.fetch(scene, line, broker, group);
                self.fetching.push(group.clone());
            }
        }
    }

    fn answer(&mut self, scene: &mut Scene, _: &mut Line, response: &Response) {
        if let Some(broker) = self.listing.remove(&response.tag) {
            let answer = FetchMetadata::default().decode(response.version, &response.body);
            let topics = &scene.oracle.topics;
            topics.check_all(broker, &answer.expect("metadata decode"));
        } else if !self.coordinators.answer(response) {
            let answered = self.offsets.answer(scene, response);
            self.has_failed |= !answered.expect("it waits for a response").is_success();
        }
    }

    fn lose(&mut self, _: &mut Scene, _: &mut Line, tag: u64) {
        self.brokers.extend(self.listing.remove(&tag));
        self.coordinators.lose(tag);
        self.has_failed |= self.offsets.lose(tag);
    }

    fn is_done(&self) -> bool {
        self.brokers.is_empty() && self.listing.is_empty() && self.groups.is_empty()
    }
}
