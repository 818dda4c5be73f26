//! Batches that wait in the core's line: they take long to unpack, or the tail cache has no room for them.

use highwater_base::{BatchHeader, ErrorCode, Now};
use highwater_meta::config::TopicConfig;
use highwater_port::Outbox;
use highwater_store::LogId;

use super::Produces;
use super::pending::Place;
use crate::base::batch_check::{BatchCheck, Refusal};
use crate::base::message::{Message, ProducePart};
use crate::base::partition_table::Owner;
use crate::base::recompression;
use crate::base::slab::Key;
use crate::base::unpacking::{Unpacking, Waiting, WaitingProduce};
use crate::core::Core;
use crate::policies::Policies;

impl Produces {
    /// Puts a batch in line; the request has a place for its result.
    pub fn append_later(
        &mut self,
        core: &mut Core,
        key: Key,
        index: u32,
        log: LogId,
        part: ProducePart,
    ) {
        self.backlog.add(part.records.bytes().len());
        let check = core.unpacking.take_interrupted();
        core.unpacking.push(Waiting::Produce(WaitingProduce {
            key,
            index,
            log,
            part,
            check,
            header: None,
            recompression: None,
        }));
    }

    /// Goes on with the first batch in line, which is appended or rejected at the end of its check. Returns
    /// it if it has to wait on.
    pub fn unpack_on(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        now: Now,
        mut waiting: WaitingProduce,
        bytes_max: usize,
        out: &mut Outbox<Message>,
    ) -> Option<Waiting> {
        let WaitingProduce {
            key,
            index,
            log,
            ref part,
            ..
        } = waiting;
        let records = part.records.bytes();
        // The topic may have been deleted or the partition moved, and the log be another's.
        let entry = core.table.by_id(part.topic_id).cloned();
        let missing = match entry {
            Some(_) => ErrorCode::NotLeaderOrFollower,
            None => ErrorCode::UnknownTopicOrPartition,
        };
        let entry = entry.filter(|entry| {
            matches!(entry.owner(part.partition, core.cores), Some(Owner::Here(here)) if here == log)
        });
        let Some(entry) = entry else {
            self.backlog.remove(records.len());
            self.refuse(key, index, missing.into());
            self.finish(core, key, out);
            return None;
        };
        let bytes = records.len();
        let prepared = prepare(
            &mut core.unpacking,
            now,
            &mut waiting,
            &entry.config,
            bytes_max,
        );
        let (part, records) = (&waiting.part, waiting.part.records.bytes());
        self.backlog.add(records.len());
        self.backlog.remove(bytes);
        let Some(header) = prepared.transpose() else {
            return Some(Waiting::Produce(waiting));
        };
        let place = Place {
            key,
            index,
            log,
            config: &entry.config,
            version: part.version,
            is_oldest: part.is_oldest,
            expected_offset: part.expected_offset,
            has_transactional_id: part.transactional_id.is_some(),
            checked: part.checked.as_ref(),
        };
        if !self.append_checked(core, policies, now, &place, header, records) {
            return Some(Waiting::Produce(waiting));
        }
        self.backlog.remove(records.len());
        self.finish(core, key, out);
        None
    }
}

/// Checks a batch, and gives it the topic's codec. Returns its header when both are done.
fn prepare(
    unpacking: &mut Unpacking,
    now: Now,
    waiting: &mut WaitingProduce,
    config: &TopicConfig,
    bytes_max: usize,
) -> Result<Option<BatchHeader>, Refusal> {
    let Unpacking {
        line_unpacker: unpacker,
        recompressor,
        ..
    } = unpacking;
    let records = waiting.part.records.bytes();
    let header = match waiting.header {
        Some(header) => header,
        None => {
            let mut check = match waiting.check.take() {
                Some(check) => check,
                None => BatchCheck::begin(records, config, waiting.part.version, now, unpacker)?,
            };
            if !check.walk_on(records, unpacker, bytes_max)? {
                waiting.check = Some(check);
                return Ok(None);
            }
            let header = *waiting.header.insert(check.finish()?);
            if let Some(codec) = recompression::target(config, records) {
                waiting.recompression = Some(recompressor.begin(&header, codec, config)?);
            }
            header
        }
    };
    let Some(state) = &mut waiting.recompression else {
        return Ok(Some(header));
    };
    let Some((header, records)) =
        recompressor.go_on(state, (&header, records), config, bytes_max)?
    else {
        return Ok(None);
    };
    (waiting.header, waiting.part.records, waiting.recompression) = (Some(header), records, None);
    Ok(Some(header))
}
