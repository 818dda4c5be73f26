//! The transaction coordinator (`highwater_transactions`) as a tenant of the coordinator host.
//!
//! `policies::guards` and `owners::transactions` are the part of a partition's leader in a transaction.

use std::sync::Arc;

use highwater_base::account::{Accounts, Resource};
use highwater_base::coordinator::ListCursor;
use highwater_base::partitioning::partition_of_key;
use highwater_base::{ErrorCode, Now};
use highwater_meta::change::{Change, Changed};
use highwater_meta::config::NodeConfig;
use highwater_meta::config::coordinators::{ID_EXPIRATION, TRANSACTION_TIMEOUT_MAX};
use highwater_meta::internal_topics::InternalTopic;
use highwater_meta::{Image, internal_topics};
use highwater_ops::figures::transactions::{TopicTransactions, TransactionFigures};
use highwater_store::LogId;
use highwater_transactions::{
    Action, Config, Coordinator as TransactionCoordinator, EPOCH_MAX, Filter, Grant, Limits,
    ListedId, Order, Output, Record, Request, Response, STATE_TOPIC,
};

use crate::base::client_state;
use crate::base::envelope::LeaderCall;
use crate::base::message::Message;
use crate::core::Core;
use crate::parts::host::requests::asks;
use crate::parts::host::{Coordinator, Host, HostContext, Input, MetadataEvent};
use crate::policies::calls::Purpose;

/// About a megabyte, which a new coordinator loads in a few milliseconds.
const REWRITE_RECORDS_MIN: usize = 5000;

/// The transactional ids of one core.
pub type Transactions = Host<TransactionCoordinator>;

impl Transactions {
    pub fn figures(&self) -> TransactionFigures {
        let (it, totals) = (self.coordinator(), self.coordinator().totals());
        TransactionFigures {
            ids: it.id_count() as u64,
            committed: totals.committed,
            aborted: totals.aborted,
            timed_out: totals.timed_out,
            corrupt_partitions: it.corrupt_partitions().count() as u64,
        }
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

    type Notice = Notice;
    type Order = Order;
    const TOPIC: &'static InternalTopic = internal_topics::TRANSACTIONS;

    fn create(config: &NodeConfig, limits: &client_state::Limits, _seed: u64) -> Self {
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
        TransactionCoordinator::new(config, limits)
    }

    fn key_of(request: &Request) -> &str {
        match request {
            Request::One { id, .. } => id,
            Request::List(..) | Request::Inquire { .. } => "",
        }
    }

    fn rejection(_request: &Request, error: ErrorCode) -> Response {
        Response::Rejected(error)
    }

    fn partition_to_confirm(&self, request: &Request) -> Option<u32> {
        match request {
            Request::Inquire {
                index,
                is_confirmed,
                ..
            } => is_confirmed.then_some(*index),
            Request::One {
                id, is_confirmed, ..
            } => is_confirmed.then(|| partition_of_key(id, self.config.partitions)),
            Request::List(..) => None,
        }
    }

    fn has_unwritten(&self) -> bool {
        self.has_work()
    }

    fn perform(host: &mut Transactions, cx: &mut HostContext<'_>, order: Order) {
        match order {
            Order::Mark(it) => {
                let purpose = Purpose::Mark {
                    id: it.id,
                    from: it.from,
                    metadata_end: it.metadata_end,
                };
                cx.calls
                    .begin(it.to, LeaderCall::Transaction(it.call), purpose);
            }
            Order::Cancel(partition) => cx.calls.cancel_markers_of(partition),
            Order::Confirm(ticket, request) => host.confirm_first(cx, ticket, request),
            Order::ProducerIds => {
                let request = Message::ChangeFor(Self::TOPIC, Box::new(Change::ProducerIds));
                cx.out.mail(cx.core.id, request);
            }
        }
    }

    fn has_lost_records(&self, partition: u32) -> bool {
        self.corrupt_partitions().any(|it| it == partition)
    }

    fn warn(&mut self, now: Now, accounts: &Accounts) {
        if let Some(totals) = self.take_warning(now) {
            tracing::warn!(
                most_ids = client_state::largest_holders(accounts, Resource::TransactionalIds),
                evicted = totals.evicted,
                rejected = totals.rejected,
                "transactional ids are near transactional_ids_max or transactional_id_memory_bytes: the \
                 longest idle ones are evicted, and requests are rejected if none is idle; raise these \
                 limits, or lower transactional.id.expiration.ms"
            );
        }
    }

    fn deadline_ns(&self) -> Option<u64> {
        TransactionCoordinator::deadline_ns(self)
    }

    fn step(&mut self, now: Now, input: Input<'_, Self>, out: &mut Vec<Output>) {
        match input {
            Input::Request(ticket, request, account) => {
                self.handle_for(account, now, ticket, request, out)
            }
            Input::Notice(Notice::Marked(id)) => self.marked(now, &id, out),
            Input::Notice(Notice::Hold { limit_ms }) => self.hold(now, limit_ms, out),
            Input::Notice(Notice::Release) => self.release(now, out),
            Input::Notice(Notice::ShortenCycles(steps)) => {
                (self.config.epoch_max, self.config.rewrite_records_min) = (steps, steps as usize)
            }
            Input::Flush => self.end_turn(now, out),
            Input::Metadata(MetadataEvent::Settings, core) => configure(&mut self.config, core),
            Input::Metadata(..) => {}
            Input::Changed(outcome) => match outcome.first() {
                Some(&Ok(Changed::ProducerIds { first, count })) => {
                    self.supply(now, first..first + count, out)
                }
                Some(_) | None => self.supply(now, 0..0, out),
            },
            Input::Forget(ticket) => self.forget(ticket),
            Input::Tick => self.tick(now, out),
            Input::Partitions(partitions) => self.config.partitions = partitions,
            Input::Offline(partition) => self.set_offline(partition),
            Input::Loading(partition) => self.begin_loading(partition),
            Input::Batch(partition, header, batch) => self.load(partition, header, batch),
            Input::Lost(partition, _, to) => self.lose(partition, to),
            Input::Loaded(partition, epoch, image) => {
                let unclean_epoch = unclean_epoch(image, partition);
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
    }
}

/// Takes the settings in force.
fn configure(config: &mut Config, core: &Core) {
    let node = &core.node.config;
    config.timeout_max_ms = core.image.number_in_force(
        node,
        TRANSACTION_TIMEOUT_MAX,
        node.transaction_max_timeout_ms,
    );
    config.id_expiration_ms =
        core.image
            .number_in_force(node, ID_EXPIRATION, node.transactional_id_expiration_ms);
}

/// The inputs that only the transaction coordinator has.
pub enum Notice {
    /// One marker of this transactional id is committed, or its topic is deleted.
    Marked(Arc<str>),
    /// Decide no commit until the release, or for so long.
    Hold {
        limit_ms: u64,
    },
    Release,
    /// In simulations: epochs run out, and the log is rewritten, after so many steps.
    ShortenCycles(i16),
}

asks! { TransactionCoordinator;
    Act(id: String, action: Action) = Request::new(&id, action),
        Result<Grant, ErrorCode> { Response::Granted(it) => Ok(it), Response::Rejected(it) => Err(it) }
    Describe(id: String) = Request::new(&id, Action::Describe), Result<Box<Record>, ErrorCode> {
        Response::Described(it) => Ok(it), Response::Rejected(it) => Err(it)
    }
    List(filter: Arc<Filter>, after: Option<ListCursor>) = Request::List(filter, after),
        Result<(Vec<ListedId>, Option<ListCursor>), ErrorCode> {
            Response::Listed(ids, next) => Ok((ids, next)), Response::Rejected(it) => Err(it)
        }
}

/// The leader epoch of a partition's last unclean election.
fn unclean_epoch(image: &Image, partition: u32) -> Option<i32> {
    let partition = image.topic_by_name(STATE_TOPIC)?.partition(partition);
    let epoch = image.cluster.partition(partition)?.unclean_epoch?;
    Some(epoch.as_leader_epoch())
}
