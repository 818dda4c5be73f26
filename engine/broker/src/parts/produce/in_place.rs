//! A request that consists of one large, uncompressed batch is received into its partition's tail cache.
//!
//! Nothing is decided from its head: the complete request passes the same checks as any other.

use highwater_base::Now;
use highwater_base::record_batch::{BatchHeader, patch_offset_and_epoch};
use highwater_port::{ConnectionId, Diversion};
use highwater_security::acl::{Operation, ResourceType};
use highwater_wire::ApiKey;
use highwater_wire::compression::Codec;
use highwater_wire::produce_head::ProduceHead;

use super::pending::Place;
use super::{Produces, must_queue};
use crate::base::partition_table::Owner;
use crate::base::recompression;
use crate::core::Core;
use crate::core::access::Access;
use crate::policies::Policies;

/// Only a few tagged fields follow the batch.
const TRAILER_BYTES_MAX: usize = 64;
/// The base offset, the length and the leader epoch, which the CRC does not cover.
const STAMP_BYTES: usize = 16;
/// The check of such a batch is not spread over turns.
const RECORDS_MAX: i32 = 20_000;

impl Produces {
    /// See [`highwater_port::Service::divert`].
    pub fn divert(
        &self,
        core: &mut Core,
        now: Now,
        connection: ConnectionId,
        head: &[u8],
        len: usize,
    ) -> Option<Diversion> {
        let request = ProduceHead::parse(head)?;
        let (bulk, entry) = (
            request.records,
            match request.topic_id {
                Some(id) => core.table.by_id(id)?,
                None => core.table.by_name(request.topic)?,
            },
        );
        let Owner::Here(log) = entry.owner(request.partition, core.cores)? else {
            return None;
        };
        let batch = &head[bulk.start..];
        let header = BatchHeader::parse(batch).ok()?;
        let is_stored_as_sent = header.base_offset == 0
            && header.codec() == Codec::None as u8
            && !entry.config.log_append_time
            && !entry.config.imports
            && recompression::target(&entry.config, batch).is_none();
        let access = Access {
            core,
            connection,
            api: ApiKey::Produce,
        };
        let may_write = !now.reached(core.connections.get(connection)?.caller.valid_until_ns)
            && !entry.is_internal
            && core.check_writable(log).is_ok()
            && access.allows(Operation::Write, ResourceType::Topic, &entry.name);
        let is_bounded =
            len.checked_sub(bulk.end)? <= TRAILER_BYTES_MAX && header.record_count <= RECORDS_MAX;
        if !(is_stored_as_sent && may_write && is_bounded) || self.must_wait(core, connection, len)
        {
            return None;
        }
        let mut stamp = *batch.first_chunk::<STAMP_BYTES>()?;
        patch_offset_and_epoch(&mut stamp, core.store.log_end(log), core.store.epoch(log));
        let mut claim = core.store.claim(log, len - bulk.start)?;
        claim.append(&stamp);
        claim.append(&batch[STAMP_BYTES..]);
        Some(Diversion {
            bulk,
            arrived: head.len(),
            claim,
        })
    }

    /// [`Produces::append`] for a diverted batch.
    pub fn append_diverted(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        now: Now,
        place: &Place<'_>,
        records: &[u8],
    ) -> bool {
        if must_queue(core, place, records) {
            return false;
        }
        let header = core
            .unpacking
            .check_stamped(records, place.config, place.version, now);
        self.append_checked(core, policies, now, place, header, records)
    }
}
