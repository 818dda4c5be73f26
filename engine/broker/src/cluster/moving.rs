//! Partitions come to this core or leave it, because the metadata have them on other nodes from now on.
//!
//! What a replica leaves behind goes to quarantine. While that is under way nothing can be created in its
//! place: a partition that comes back at once waits.

use highwater_base::mutants::mutant;
use highwater_base::{Now, Timestamp};
use highwater_consensus::Partition;
use highwater_meta::Topic;
use highwater_meta::image::is_internal;
use highwater_port::Outbox;
use highwater_store::LogId;
use highwater_store::segment::partition_directory;

use crate::message::Message;
use crate::partition_table::Owner;
use crate::quarantine::{DeleteRetention, Entry, Reason};
use crate::shard::Shard;
use crate::shard::core::Tenant;

/// A partition that waits for the one before it to be cleared away is looked at again after this time.
const LOOK_AGAIN_MS: u64 = 20;

impl Shard {
    /// A partition may be on other nodes than before. `decided_ms` is the same on all cores.
    pub(crate) fn follow_move(
        &mut self,
        now: Now,
        decided_ms: Timestamp,
        partition: Partition,
        out: &mut Outbox<Message>,
    ) {
        let core = &self.core;
        let number = partition.1.0 as u32;
        let Some(topic) = core.image.topic(partition.0) else {
            return;
        };
        let place = core.image.core_of(topic, number, core.cores);
        let owner = core.owner_of(partition.0, partition.1.0);
        if let Some(Owner::Here(log)) = owner
            && place == Some(core.id)
            && core.is_superseded(partition, log)
        {
            let topic = topic.clone();
            return self.begin_anew(now, decided_ms, (&topic, number), log, out);
        }
        let is_here = place == Some(core.id);
        let is_known = match owner {
            Some(Owner::Elsewhere(core)) => place == Some(core),
            Some(Owner::OtherNode) => place.is_none(),
            Some(Owner::Here(_) | Owner::Offline) => is_here,
            // The record that makes the partition follows.
            None => true,
        };
        if is_known {
            return;
        }
        let topic = topic.clone();
        let has_data = matches!(owner, Some(Owner::Here(_) | Owner::Offline));
        if has_data && self.postpones_removal(now, decided_ms, partition) {
            return;
        }
        let aside = self.aside_of_moved(now, (decided_ms, partition), place.is_none());
        let directory = partition_directory(&topic.name, topic.id, partition.1);
        if !is_here {
            match (owner, aside) {
                (Some(Owner::Here(log)), aside) => {
                    self.close_moved(now, log, (&topic.name, number), aside, out);
                }
                (Some(Owner::Offline), Some(aside)) => {
                    let to = format!("{}/{number}", aside.topic_path(&topic.name));
                    self.core.store.move_aside(directory, to, out.disk());
                }
                (Some(Owner::Offline), None) => self.core.store.discard(directory, out.disk()),
                (Some(Owner::Elsewhere(_) | Owner::OtherNode) | None, _) => {}
            }
            let core = &mut self.core;
            core.table.move_partition(&core.image, &topic, number, None);
        } else if self.core.store.is_clearing(&directory) {
            self.member_mut()
                .arriving
                .insert(partition, now.plus_ms(LOOK_AGAIN_MS));
        } else {
            self.open_arrived(now, (&topic, number), out);
        }
    }

    fn open_arrived(
        &mut self,
        now: Now,
        (topic, number): (&Topic, u32),
        out: &mut Outbox<Message>,
    ) {
        let log = self.log_of_new(topic, number);
        self.open_log(log.0, Tenant::Clients);
        let core = &mut self.core;
        core.table
            .move_partition(&core.image, topic, number, Some(log.0));
        if is_internal(&topic.name) {
            self.groups
                .host(&mut self.core, topic.partitions, &[(number, log.0)]);
        }
        tracing::info!(topic = %topic.name, partition = number, "a replica is assigned to \
                this node");
        self.become_replica(now, topic.partition(number), log, out);
    }

    /// A process removes no replica before it has joined. Until then its metadata may be older than
    /// those of the previous process, which may have acknowledged records in that replica.
    fn postpones_removal(&mut self, now: Now, decided_ms: Timestamp, partition: Partition) -> bool {
        let member = self.member_mut();
        let postpones = !member.has_joined() && !mutant("B56");
        if postpones {
            member.leaving.insert(partition, decided_ms);
            member
                .arriving
                .insert(partition, now.plus_ms(LOOK_AGAIN_MS));
        }
        postpones
    }

    /// A replica stays on this core and begins with an empty log: it leaves, and comes back.
    fn begin_anew(
        &mut self,
        now: Now,
        decided_ms: Timestamp,
        (topic, number): (&Topic, u32),
        log: LogId,
        out: &mut Outbox<Message>,
    ) {
        let partition = topic.partition(number);
        let aside = self.aside_of_moved(now, (decided_ms, partition), true);
        self.close_moved(now, log, (&topic.name, number), aside, out);
        let core = &mut self.core;
        core.table.vacate(&core.image, topic, number);
        self.member_mut()
            .arriving
            .insert(partition, now.plus_ms(LOOK_AGAIN_MS));
    }

    /// Where the data of a partition goes that has left this node; nowhere when it is not kept.
    fn aside_of_moved(
        &mut self,
        now: Now,
        (since_ms, partition): (Timestamp, Partition),
        has_left: bool,
    ) -> Option<Entry> {
        let retention = DeleteRetention::hours(self.core.node.config.delete_retention_hours);
        let entry = Entry {
            since_ms,
            reason: Reason::Moved,
            topic_id: partition.0,
        };
        let aside = retention.keeps().then_some(entry)?;
        // Core 0 removes it for all.
        if let Some(leader) = self.leader.as_mut().filter(|_| has_left) {
            leader.removals.add(now, aside);
        }
        Some(aside)
    }

    fn close_moved(
        &mut self,
        now: Now,
        log: LogId,
        (topic, partition): (&str, u32),
        aside: Option<Entry>,
        out: &mut Outbox<Message>,
    ) {
        tracing::info!(topic, partition, "a replica is removed from this node");
        self.cease_to_lead(now, log, out);
        self.close_partition(now, log, out);
        match aside {
            None => self.core.store.drop_partition(log, out.disk()),
            Some(aside) => {
                let to = format!("{}/{partition}", aside.topic_path(topic));
                self.core.store.drop_partition_to(log, to, out.disk());
            }
        }
    }

    /// Partitions whose former data may be cleared away by now, or whose removal was postponed.
    pub(super) fn look_at_arriving(&mut self, now: Now, out: &mut Outbox<Message>) {
        let arriving = &mut self.member_mut().arriving;
        let due = arriving.iter().filter(|(_, at_ns)| now.reached(**at_ns));
        let due: Vec<Partition> = due.map(|(partition, _)| *partition).collect();
        for partition in due {
            let member = self.member_mut();
            member.arriving.remove(&partition);
            let decided_ms = member.leaving.remove(&partition).unwrap_or(now.wall_ms);
            self.follow_move(now, decided_ms, partition, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::Offset;
    use highwater_store::{StoreConfig, StoreEvent};

    use crate::test_shard::TestShard;

    /// The metadata log and the partition that it takes away were durable in the same turn.
    #[test]
    fn an_event_of_a_log_that_was_dropped_in_the_same_turn_is_passed_over() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[1]);
        let (log, now) = (test.log(0), test.now);
        test.step(|shard, _, out| {
            shard.core.store.drop_partition(log, out.disk());
            let (durable, committed) = (Offset(1), Offset(1));
            let event = StoreEvent::Advanced {
                log,
                durable,
                committed,
            };
            shard.heed_event(now, event, out);
        });
    }
}
