//! The group coordinator (`highwater_groups`) as a tenant of the coordinator host.

pub mod ask;
#[cfg(test)]
mod damage_tests;
pub mod saved_offsets;
#[cfg(test)]
mod slice_tests;
#[cfg(test)]
pub(crate) mod tests;
mod topic_access;

use std::convert::Infallible;

use highwater_base::account::Accounts;
use highwater_base::coordinator::WriteId;
use highwater_base::transaction::{Claim, Marker};
use highwater_base::{ErrorCode, Now};
use highwater_groups::{
    Coordinator as GroupCoordinator, GroupAnswer, GroupConfig, GroupLimits, GroupRequest,
    OFFSETS_TOPIC, Order, Output, ShareCommand, offsets_partition,
};
use highwater_meta::config::NodeConfig;
use highwater_meta::internal_topics::InternalTopic;
use highwater_meta::{Image, internal_topics};

use crate::base::client_state::{self, Limits};
use crate::base::message::Message;
use crate::core::Core;
use crate::parts::host::{Coordinator, Host, HostContext, Input, MetadataEvent};
use crate::parts::queues::mail::QueueMail;

/// The groups of one core.
pub type Groups = Host<GroupCoordinator>;

/// The bytes of one group's members are at most the tail cache divided by this: they are one record,
/// and its batch has to fit an append window beside those of other partitions.
const GROUP_BYTES_SHARES: usize = 16;
/// A request or response with more partitions or members is wide. So many take less than a slice.
const NARROW_ENTRIES_MAX: usize = 256;

impl Coordinator for GroupCoordinator {
    type Request = GroupRequest;
    type Response = GroupAnswer;
    type Notice = Infallible;
    type Order = Order;
    const TOPIC: &'static InternalTopic = internal_topics::OFFSETS;

    fn create(config: &NodeConfig, limits: &Limits, id_seed: u64) -> Self {
        let cache_share = (config.tail_cache_mb << 20) / GROUP_BYTES_SHARES;
        let policy = config.group_consumer_migration_policy.as_str();
        let config = GroupConfig {
            may_upgrade: matches!(policy, "bidirectional" | "upgrade"),
            may_downgrade: matches!(policy, "bidirectional" | "downgrade"),
            offsets_partitions: config.offsets_topic_partitions,
            session_timeout_min_ms: config.group_session_timeout_min_ms,
            session_timeout_max_ms: config.group_session_timeout_max_ms,
            initial_rebalance_delay_ms: config.group_initial_rebalance_delay_ms,
            group_members_max: config.group_members_max,
            limits: GroupLimits {
                groups: limits.groups.clone(),
                bytes: limits.group_bytes.clone(),
                partitions: limits.group_partitions.clone(),
            },
            group_bytes_max: config.group_bytes_max.min(cache_share),
            offset_metadata_bytes_max: config.offset_metadata_bytes_max,
            offsets_retention_ms: config.offsets_retention_minutes * 60_000,
        };
        GroupCoordinator::new(config, id_seed)
    }

    fn key_of(request: &GroupRequest) -> &str {
        request.group()
    }

    fn rejection(request: &GroupRequest, error: ErrorCode) -> GroupAnswer {
        // Without a coordinator this node has no groups to list. It cannot tell whether a named one exists.
        if matches!(request, GroupRequest::List { .. })
            && error != ErrorCode::GroupAuthorizationFailed
        {
            return GroupAnswer::List {
                error: ErrorCode::None,
                groups: Vec::new(),
                next: None,
            };
        }
        GroupAnswer::refusal(request, error)
    }

    fn partition_to_confirm(&self, request: &GroupRequest) -> Option<u32> {
        let describes =
            matches!(request, GroupRequest::Share(_, it) if **it == ShareCommand::Describe);
        (describes || matches!(request, GroupRequest::FetchOffsets { .. }))
            .then(|| offsets_partition(request.group(), self.config().offsets_partitions))
    }

    fn ends_shared_wait(response: &GroupAnswer) -> bool {
        matches!(response, GroupAnswer::Join(_) | GroupAnswer::Sync(_))
    }

    fn is_wide_request(request: &GroupRequest) -> bool {
        request.entries() > NARROW_ENTRIES_MAX
    }

    fn is_wide_response(response: &GroupAnswer) -> bool {
        response.entries() > NARROW_ENTRIES_MAX
    }

    fn claim_of(request: &GroupRequest) -> Option<&Claim> {
        let GroupRequest::CommitInTransaction(claim, _) = request else {
            return None;
        };
        Some(claim)
    }

    fn adopt_marker(&mut self, partition: u32, marker: Marker) -> Option<WriteId> {
        self.marker_appended(partition, marker)
    }

    fn perform(_: &mut Groups, cx: &mut HostContext<'_>, order: Order) {
        match order {
            Order::Remind(reminder) => {
                let mail = Box::new(QueueMail::Remind(reminder));
                cx.out.mail(cx.core.id, Message::Queue(mail));
            }
            Order::Revived { topic_id, index } => saved_offsets::discard(cx, topic_id, index),
        }
    }

    fn has_lost_records(&self, partition: u32) -> bool {
        self.damaged_partitions()
            .any(|it| it.partition == partition)
    }

    fn warn(&mut self, now: Now, accounts: &Accounts) {
        if self.take_memory_warning(now) {
            client_state::warn_of_groups(&self.memory, accounts);
        }
    }

    fn deadline_ns(&self) -> Option<u64> {
        self.next_deadline_ns()
    }

    fn step(&mut self, now: Now, input: Input<'_, Self>, out: &mut Vec<Output>) {
        match input {
            Input::Request(ticket, request, account) => {
                self.handle_for(account, now, ticket, request, out)
            }
            Input::Flush | Input::Changed(_) => {}
            Input::Metadata(event, core) => follow_metadata(self, now, event, core, out),
            Input::Forget(ticket) => self.forget(ticket),
            Input::Tick => self.tick(now, out),
            Input::Partitions(offsets_partitions) => {
                self.set_config(GroupConfig {
                    offsets_partitions,
                    ..self.config().clone()
                });
            }
            Input::Offline(partition) => {
                tracing::error!(
                    partition,
                    "a partition of __consumer_offsets is offline; its groups have no coordinator"
                );
                self.unavailable(partition);
            }
            Input::Loading(partition) => self.begin_loading(partition),
            Input::Batch(partition, header, batch) => {
                if let Err(error) = self.load_batch(partition, header, batch) {
                    let from = header.base_offset;
                    tracing::error!(
                        error,
                        partition,
                        from,
                        "records of __consumer_offsets are lost"
                    );
                }
            }
            Input::Lost(partition, from, to) => self.lost(partition, from, to),
            Input::Loaded(partition, _, image) => {
                self.memory.hosted_partitions = hosted_partitions(image);
                // Only a deletion that was read removes committed offsets.
                self.finish_loading(now, partition, &|topic| !image.was_deleted(topic), out);
                log_loss(self, partition);
            }
            Input::Resign(partition) => self.resign(partition, out),
            Input::Committed(partition, write, base) => {
                self.durable(now, partition, write, base, out)
            }
            Input::Failed(partition, write, error) => {
                self.failed(now, partition, write, error, out)
            }
            Input::Corrupted(partition) => self.damaged_while_served(now, partition, out),
            Input::AcceptLoss(partition) => match self.accept_loss(now, partition, out) {
                Ok(()) => tracing::warn!(
                    partition,
                    "an operator accepted the data loss in a partition of __consumer_offsets"
                ),
                Err(error) => out.push(Output::LossNotAccepted { partition, error }),
            },
            Input::StartMoved(partition, offset) => self.log_start_moved(partition, offset),
        }
    }
}

fn follow_metadata(
    groups: &mut GroupCoordinator,
    now: Now,
    event: MetadataEvent<'_>,
    core: &Core,
    out: &mut Vec<Output>,
) {
    match event {
        MetadataEvent::TopicOpened(it, _) => {
            groups.set_topic(&it.name, Some((it.id, it.partitions)))
        }
        MetadataEvent::TopicEnded(name) => {
            groups.set_topic(name, None);
            groups.topic_deleted(now, name, out);
        }
        MetadataEvent::Settings => groups.set_config(GroupConfig {
            offsets_retention_ms: core.image.shared().offsets_retention_ms(),
            ..groups.config().clone()
        }),
        MetadataEvent::Applied => topic_access::follow_acls(groups, core),
    }
}

/// The partitions of `__consumer_offsets` that have a replica on this node.
fn hosted_partitions(image: &Image) -> usize {
    image.topic_by_name(OFFSETS_TOPIC).map_or(0, |topic| {
        (0..topic.partitions)
            .filter_map(|it| image.core_slot(topic, it))
            .count()
    })
}

fn log_loss(coordinator: &GroupCoordinator, partition: u32) {
    let damaged = coordinator.damaged_partitions();
    for damage in damaged.filter(|damage| damage.partition == partition) {
        tracing::error!(
            partition,
            lost = ?damage.lost,
            uncertain_offsets = damage.uncertain_offsets,
            "part of a partition of __consumer_offsets is lost: offsets that may be older \
             than a group's last commit are withheld; `highwater group accept-loss` shows \
             them and resumes the groups from them"
        );
    }
}
