//! Batches that wait in the core's line: they take long to unpack, or the tail cache has no room for them.

use highwater_base::{ErrorCode, Now};
use highwater_port::Outbox;
use highwater_store::LogId;

use super::Produces;
use super::pending::Place;
use crate::batch_check::BatchCheck;
use crate::message::{Message, ProducePart};
use crate::partition_table::Owner;
use crate::shard::core::Core;
use crate::slab::Key;
use crate::unpacking::line::{Waiting, WaitingProduce};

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
        let (check, header) = (None, None);
        core.unpacking
            .push(Waiting::Produce(Box::new(WaitingProduce {
                key,
                index,
                log,
                part,
                check,
                header,
            })));
    }

    /// Goes on with the first batch in line, which is appended or rejected at the end of its check. Returns
    /// it if it has to wait on.
    pub fn unpack_on(
        &mut self,
        core: &mut Core,
        now: Now,
        mut waiting: Box<WaitingProduce>,
        bytes_max: usize,
        out: &mut Outbox<Message>,
    ) -> Option<Waiting> {
        let WaitingProduce {
            key,
            index,
            log,
            ref part,
            ..
        } = *waiting;
        let records = part.records.bytes();
        // The topic may have been deleted meanwhile, and the log be another's.
        let entry = core.table.by_id(part.topic_id).cloned();
        let entry = entry.filter(|entry| {
            matches!(entry.owner(part.partition, core.cores), Some(Owner::Here(here)) if here == log)
        });
        let Some(entry) = entry else {
            self.backlog.remove(records.len());
            self.refuse(key, index, ErrorCode::UnknownTopicOrPartition.into());
            self.finish(core, key, out);
            return None;
        };
        let unpacker = &mut core.unpacking.line_unpacker;
        let walked = waiting.header.map_or_else(
            || {
                let mut check = match waiting.check.take() {
                    Some(check) => check,
                    None => BatchCheck::begin(records, &entry.config, part.version, now, unpacker)?,
                };
                if check.walk_on(records, unpacker, bytes_max)? {
                    return check.finish().map(Some);
                }
                waiting.check = Some(check);
                Ok(None)
            },
            |header| Ok(Some(header)),
        );
        let Some(header) = walked.transpose() else {
            return Some(Waiting::Produce(waiting));
        };
        waiting.header = header.as_ref().ok().copied();
        let place = Place {
            key,
            index,
            log,
            config: &entry.config,
            version: part.version,
            is_oldest: part.is_oldest,
        };
        if !self.append_checked(core, now, &place, header, records) {
            return Some(Waiting::Produce(waiting));
        }
        self.backlog.remove(records.len());
        self.finish(core, key, out);
        None
    }
}
