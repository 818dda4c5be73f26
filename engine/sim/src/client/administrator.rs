//! An administrator that deletes records and creates topics. After each change it asks for the result on
//! the same connection, without waiting for the first response.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::calls::{
    Call, CreateTopic, DeleteRecords, FetchMetadata, ListOffsets, OffsetSpec,
};
use highwater_client::connection::Response;

use super::line::Line;
use super::{Role, TOPIC, new_topic, recycler};
use crate::scene::Scene;

/// Topics that one administrator creates.
const TOPICS_MAX: usize = 3;
const WAITING_MAX: usize = 8;

#[derive(Debug)]
enum Waiting {
    Deletion(DeleteRecords),
    /// With the start that the answer before it has told.
    Starts(ListOffsets, i64),
    Creation(CreateTopic),
    /// With the topics that have to be there.
    Topics(BTreeSet<String>),
}

/// See the module.
#[derive(Debug)]
pub struct Administrator {
    number: usize,
    created: usize,
    waiting: BTreeMap<u64, Waiting>,
}

impl Administrator {
    /// The administrator with this number among all clients.
    #[must_use]
    pub fn new(number: usize) -> Administrator {
        Administrator {
            number,
            created: 0,
            waiting: BTreeMap::new(),
        }
    }

    fn delete_records(&mut self, scene: &mut Scene, line: &mut Line) {
        let records = &mut scene.oracle.records;
        let Some((partition, before)) = records.some_offset(&mut line.prng) else {
            return;
        };
        let Ok((broker, _)) = line.topics.leader(TOPIC, partition) else {
            return line.wanted.push(TOPIC.to_owned());
        };
        records.deletion_begins(partition, before);
        let delete = DeleteRecords {
            topic: TOPIC.to_owned(),
            partition,
            before,
        };
        let tag = line.call(scene.now, broker, &delete);
        self.waiting.insert(tag, Waiting::Deletion(delete));
        let starts = ListOffsets {
            topic: TOPIC.to_owned(),
            partitions: vec![partition],
            spec: OffsetSpec::Beginning,
        };
        let tag = line.call(scene.now, broker, &starts);
        self.waiting.insert(tag, Waiting::Starts(starts, 0));
    }

    fn create_topic(&mut self, scene: &Scene, line: &mut Line) {
        self.created += 1;
        let name = format!("topic-{}-{}", self.number, self.created);
        let create = new_topic(scene, &name, 1);
        let broker = line.any_broker();
        let tag = line.call(scene.now, broker, &create);
        self.waiting.insert(tag, Waiting::Creation(create));
        self.request_topics(scene, line, broker);
    }

    fn request_topics(&mut self, scene: &Scene, line: &mut Line, broker: i32) {
        let tag = line.call(scene.now, broker, &FetchMetadata { topics: None });
        // A node of a cluster may lag; the auditor asks each one in the end.
        let known = scene
            .oracle
            .topics
            .names()
            .filter(|name| !name.starts_with(recycler::PREFIX));
        let expected = known
            .filter(|_| scene.shape.is_standalone())
            .cloned()
            .collect();
        self.waiting.insert(tag, Waiting::Topics(expected));
    }

    fn deleted(
        &mut self,
        scene: &mut Scene,
        line: &mut Line,
        delete: &DeleteRecords,
        response: &Response,
    ) {
        let Ok(log_start) = delete.decode(response.version, &response.body) else {
            return line.wanted.push(TOPIC.to_owned());
        };
        assert!(log_start >= delete.before, "what was deleted is gone");
        scene
            .oracle
            .records
            .deleted(delete.partition, delete.before);
        scene.counts.deletions += 1;
        if let Some(Waiting::Starts(_, start)) = self.waiting.get_mut(&(response.tag + 1)) {
            *start = log_start;
        }
    }

    fn created(&mut self, scene: &mut Scene, create: &CreateTopic, response: &Response) {
        let Ok(created) = create.decode(response.version, &response.body) else {
            return;
        };
        scene.oracle.topics.exists(&create.name, created.id);
        if let Some(Waiting::Topics(expected)) = self.waiting.get_mut(&(response.tag + 1)) {
            expected.insert(create.name.clone());
        }
    }
}

fn check_starts(scene: &mut Scene, call: &ListOffsets, start: i64, response: &Response) {
    let found = call.decode(response.version, &response.body);
    for found in found.expect("the answer decodes") {
        if let Ok(Some(offset)) = found.offset {
            assert!(
                offset >= start,
                "partition {} begins at {offset}, and was cut at {start} before",
                found.partition
            );
            scene.counts.ordered_answers += 1;
        }
    }
}

fn check_topics(scene: &mut Scene, expected: &BTreeSet<String>, response: &Response) {
    let answer = FetchMetadata::default().decode(response.version, &response.body);
    let topics = answer.expect("metadata are answered").topics;
    let found: BTreeSet<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let missing: Vec<&String> = expected.difference(&found).collect();
    assert!(missing.is_empty(), "topics are gone: {missing:?}");
    super::learn_topics(scene, &topics);
    scene.counts.ordered_answers += 1;
}

impl Role for Administrator {
    fn step(&mut self, scene: &mut Scene, line: &mut Line) {
        if !scene.is_busy || self.waiting.len() >= WAITING_MAX {
            return;
        }
        match line.prng.below(50) {
            0..3 if scene.shape.allows_deletion() => self.delete_records(scene, line),
            3..6 if self.created < TOPICS_MAX => self.create_topic(scene, line),
            6..9 => {
                let broker = line.any_broker();
                self.request_topics(scene, line, broker);
            }
            _ => {}
        }
    }

    fn answer(&mut self, scene: &mut Scene, line: &mut Line, response: &Response) {
        let waiting = self.waiting.remove(&response.tag);
        match waiting.expect("it waits for an answer") {
            Waiting::Deletion(delete) => self.deleted(scene, line, &delete, response),
            Waiting::Starts(call, start) => check_starts(scene, &call, start, response),
            Waiting::Creation(create) => self.created(scene, &create, response),
            Waiting::Topics(expected) => check_topics(scene, &expected, response),
        }
    }

    fn lose(&mut self, _: &mut Scene, line: &mut Line, tag: u64) {
        line.wanted.push(TOPIC.to_owned());
        self.waiting.remove(&tag);
    }

    /// A deletion that is still to come would take records from whoever reads all there is.
    fn is_done(&self) -> bool {
        self.waiting.is_empty()
    }
}
