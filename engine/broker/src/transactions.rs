//! The transaction coordinator (`highwater_transactions`) as a tenant of the coordinator host, and the
//! part of a partition's leader in a transaction.
//!
//! `guards` decides whether a batch needs a verification, and `markers` appends markers. Both talk to the
//! coordinator by `calls`, which `serving` sends, performs and concludes. `inquiries` ends the transactions
//! that a loss has left open.

pub mod calls;
pub mod guards;
pub mod inquiries;
pub mod markers;
pub(crate) mod restored_ends;
pub mod serving;

use highwater_base::coordinator::Ticket;
use highwater_base::partitioning::partition_of_key;
use highwater_base::{ErrorCode, Now};
use highwater_meta::change::Change;
use highwater_meta::config::NodeConfig;
use highwater_meta::config::coordinators::{ID_EXPIRATION, TRANSACTION_TIMEOUT_MAX};
use highwater_ops::figures::transactions::{TopicTransactions, TransactionFigures};
use highwater_security::acl::ResourceType;
use highwater_store::LogId;
use highwater_transactions::{
    Config, Coordinator as TransactionCoordinator, EPOCH_MAX, Limits, Output, Request, Response,
    STATE_TOPIC,
};

use crate::client_state;
use crate::connection::Connection;
use crate::coordinator::requests::Mail;
use crate::coordinator::{Coordinator, Host, Input};
use crate::log_facts::Tenant;
use crate::message::Message;
use crate::shard::core::Core;
use crate::slab::Key;

/// About a megabyte, which a new coordinator loads in a few milliseconds.
const REWRITE_RECORDS_MIN: usize = 5000;

/// The transactional ids of one core.
pub type Transactions = Host<TransactionCoordinator>;

impl Transactions {
    pub fn with_limits(config: &NodeConfig, limits: &client_state::Limits) -> Transactions {
        let limits = Limits {
            ids: limits.transactional_ids.clone(),
            bytes: limits.transactional_id_bytes.clone(),
        };
        let config = Config {
            partitions: config.transaction_state_log_num_partitions,
            timeout_max_ms: config.transaction_max_timeout_ms,
            id_expiration_ms: config.transactional_id_expiration_ms,
            epoch_max: EPOCH_MAX,
            rewrite_records_min: REWRITE_RECORDS_MIN,
        };
        Host::new(TransactionCoordinator::new(config, limits))
    }

    pub fn figures(&self) -> TransactionFigures {
        let (it, totals) = (&self.coordinator, self.coordinator.totals());
        TransactionFigures {
            ids: it.id_count() as u64,
            committed: totals.committed,
            aborted: totals.aborted,
            timed_out: totals.timed_out,
            corrupt_partitions: it.corrupt_partitions().count() as u64,
        }
    }

    /// Takes the settings in force.
    pub fn configure(&mut self, core: &Core) {
        let (node, config) = (&core.node.config, &mut self.coordinator.config);
        config.timeout_max_ms = core.image.number_in_force(
            node,
            TRANSACTION_TIMEOUT_MAX,
            node.transaction_max_timeout_ms,
        );
        config.id_expiration_ms =
            core.image
                .number_in_force(node, ID_EXPIRATION, node.transactional_id_expiration_ms);
    }
}

pub(crate) fn transaction_figures(core: &Core, now: Now, log: LogId) -> TopicTransactions {
    let oldest = core.store.open_transactions(log).next();
    TopicTransactions {
        open: core.store.open_transactions(log).count() as u64,
        oldest_open_ms: oldest.map_or(0, |it| {
            now.wall_ms.saturating_sub(it.since_ms).max(0) as u64
        }),
        aborted_max: core.store.aborted_count(log) as u64,
    }
}

impl Coordinator for TransactionCoordinator {
    type Request = Request;
    type Response = Response;

    const TOPIC: &'static str = STATE_TOPIC;
    const CREATE_TOPIC: Change = Change::CreateTransactionTopic;
    const RESOURCE: ResourceType = ResourceType::TransactionalId;

    fn tenant(partition: u32) -> Tenant {
        Tenant::Transactions(partition)
    }

    fn message(mail: Mail<Self>) -> Message {
        Message::Transactions(mail)
    }

    fn requests_of(connection: &mut Connection) -> &mut Vec<Key> {
        &mut connection.transaction_requests
    }

    fn partition_of(id: &str, partitions: u32) -> u32 {
        partition_of_key(id, partitions)
    }

    fn rejection(_request: &Request, error: ErrorCode) -> Response {
        Response::Rejected(error)
    }

    fn key_to_confirm(request: &Request) -> Option<&str> {
        match request {
            Request::One {
                id, is_confirmed, ..
            } => is_confirmed.then_some(id),
            Request::List(_) | Request::Inquire { .. } => None,
        }
    }

    fn partition_to_confirm(request: &Request) -> Option<u32> {
        match request {
            Request::Inquire {
                index,
                is_confirmed,
                ..
            } => is_confirmed.then_some(*index),
            Request::One { .. } | Request::List(_) => None,
        }
    }

    fn pop_unconfirmed(&mut self) -> Option<(Ticket, Request)> {
        TransactionCoordinator::pop_unconfirmed(self)
    }

    fn has_lost_records(&self, partition: u32) -> bool {
        self.corrupt_partitions().any(|it| it == partition)
    }

    fn deadline_ns(&self) -> Option<u64> {
        TransactionCoordinator::deadline_ns(self)
    }

    fn step(&mut self, now: Now, input: Input<'_, Request>, out: &mut Vec<Output>) {
        match input {
            Input::Request(ticket, request) => self.handle(now, ticket, request, out),
            Input::Forget(ticket) => self.forget(ticket),
            Input::Tick => self.tick(now, out),
            Input::Partitions(partitions) => self.config.partitions = partitions,
            Input::Offline(partition) => self.set_offline(partition),
            Input::Loading(partition) => self.begin_loading(partition),
            Input::Batch(partition, header, batch) => self.load(partition, header, batch),
            Input::Lost(partition, _, to) => self.lose(partition, to),
            Input::Loaded(partition, epoch, image) => {
                let unclean_epoch = image
                    .topic_by_name(STATE_TOPIC)
                    .and_then(|topic| {
                        image
                            .cluster
                            .partition(topic.partition(partition))?
                            .unclean_epoch
                    })
                    .map(|it| it.as_leader_epoch());
                self.finish_loading(now, partition, epoch.as_leader_epoch(), unclean_epoch, out);
                if self.has_lost_records(partition) {
                    tracing::error!(
                        partition,
                        "part of a partition of {STATE_TOPIC} is lost, so its transactions wait; \
                         restore it, or see `highwater transaction accept-loss`"
                    );
                }
            }
            Input::Resign(partition) => self.resign(now, partition, out),
            Input::Committed(partition, write, base) => {
                self.committed(now, partition, (write, base), out)
            }
            Input::Failed(partition, ..) => out.push(Output::Reload { partition }),
            Input::Corrupted(partition) => self.rewrite(partition),
            Input::AcceptLoss(partition) => match self.accept_loss(now, partition, out) {
                Ok(()) => tracing::warn!(
                    partition,
                    "an operator accepted the data loss in a partition of {STATE_TOPIC}"
                ),
                Err(error) => out.push(Output::LossNotAccepted { partition, error }),
            },
            Input::StartMoved(partition, offset) => self.start_moved(partition, offset),
        }
        if let Some(totals) = self.take_warning(now) {
            tracing::warn!(
                evicted = totals.evicted,
                rejected = totals.rejected,
                "transactional ids are near transactional_ids_max or transactional_id_memory_bytes: the \
                 longest idle ones are evicted, and requests are rejected if none is idle; raise these \
                 limits, or lower transactional.id.expiration.ms"
            );
        }
    }
}
