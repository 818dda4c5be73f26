//! When a request is answered.
//!
//! * After a change, when that is committed.
//! * Without one, when the leadership is confirmed: a replaced coordinator must neither fence a healthy
//!   producer nor take a new commit for the retry of an old one. A verification has its stamp instead.
//! * During the markers of the previous transaction it is held, which spares the client a backoff.

use std::ops::Range;
use std::sync::Arc;

use highwater_base::account::Account;
use highwater_base::coordinator::{LIST_PAGE_KEYS, ListCursor, Ticket};
use highwater_base::limits::TRANSACTIONAL_ID_BYTES_MAX;
use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now};

use super::{Coordinator, Order};
use crate::Output;
use crate::guard::Stamp;
use crate::record::Record;
use crate::request::{Action, Filter, Grant, Request, Response};
use crate::rules::{Applied, Rules, WAIT};

/// After this time, or beyond this number, a request gets CONCURRENT_TRANSACTIONS instead of being held.
const HOLD_MS: u64 = 1000;
const HELD_MAX: usize = 10_000;

#[derive(Debug)]
pub(super) struct Held {
    pub until_ns: u64,
    pub ticket: Ticket,
    pub id: Arc<str>,
    action: Action,
    account: Option<Account>,
}

impl Filter {
    fn passes(&self, now: Now, id: &str, record: &Record) -> bool {
        self.states
            .as_ref()
            .is_none_or(|it| it.contains(&record.state))
            && (self.producer_ids.is_empty()
                || self.producer_ids.binary_search(&record.producer.id).is_ok())
            && self
                .running_for_ms
                .is_none_or(|ms| now.wall_ms.saturating_sub(record.started_ms) > ms)
            && self.pattern.as_ref().is_none_or(|it| it.matches(id))
    }
}

impl Coordinator {
    /// A request that no party pays for.
    pub fn handle(&mut self, now: Now, ticket: Ticket, request: Request, out: &mut Vec<Output>) {
        self.handle_for(None, now, ticket, request, out);
    }

    /// The request of a client, whose party pays for what it adds.
    pub fn handle_for(
        &mut self,
        account: Option<Account>,
        now: Now,
        ticket: Ticket,
        request: Request,
        out: &mut Vec<Output>,
    ) {
        let (id, action, is_confirmed) = match request {
            Request::One {
                id,
                action,
                is_confirmed,
            } => (id, action, is_confirmed || mutant("T20")),
            Request::Inquire {
                index,
                inquiry,
                is_confirmed,
            } => {
                if let Err(code) = self.inquire(now, ticket, (index, inquiry), is_confirmed, out) {
                    out.push(Output::Answer(ticket, Response::Rejected(code)));
                }
                return;
            }
            Request::List(filter, after) => {
                let page = self.list(now, &filter, after.as_ref());
                let response = page.unwrap_or_else(Response::Rejected);
                return out.push(Output::Answer(ticket, response));
            }
        };
        self.act(account, now, ticket, (id, action), is_confirmed, out);
    }

    /// A request that concerns one transactional id.
    fn act(
        &mut self,
        account: Option<Account>,
        now: Now,
        ticket: Ticket,
        (id, action): (Arc<str>, Action),
        is_confirmed: bool,
        out: &mut Vec<Output>,
    ) {
        if let Err(code) = self.validate(&id, &action) {
            return out.push(Output::Answer(ticket, Response::Rejected(code)));
        }
        let applied = self.apply(now, &id, &action, account.as_ref());
        if let Ok(Applied::Changed | Applied::Fenced) = applied {
            self.changed(now, &id, out);
            if mutant("T14") {
                self.send_markers(now, &id, out);
            }
        }
        self.order_producer_ids(out);
        match applied {
            Ok(Applied::Fenced) | Err(WAIT) if self.held.len() < HELD_MAX => {
                self.held.push_back(Held {
                    until_ns: now.plus_ms(HOLD_MS),
                    ticket,
                    id,
                    action,
                    account,
                })
            }
            Ok(Applied::Fenced) | Err(WAIT) => {
                out.push(Output::Answer(ticket, Response::Rejected(WAIT)))
            }
            Ok(Applied::Changed) => self.respond(ticket, &id, Ok(&action), out),
            Ok(Applied::Unchanged) if matches!(action, Action::Verify { .. }) => {
                self.respond(ticket, &id, Ok(&action), out)
            }
            Ok(Applied::Unchanged) | Err(_) if is_confirmed => {
                self.respond(ticket, &id, applied.map(|_| &action), out)
            }
            Ok(Applied::Unchanged) | Err(_) => out.push(Output::Order(Order::Confirm(
                ticket,
                Request::One {
                    id,
                    action,
                    is_confirmed: true,
                },
            ))),
        }
    }

    /// The client has disconnected. Its held request must not fence the producer that replaces it.
    pub fn forget(&mut self, ticket: Ticket) {
        self.held.retain(|it| it.ticket != ticket);
    }

    /// Unused producer ids; none if the controller could not grant any.
    pub fn supply(&mut self, now: Now, ids: Range<i64>, out: &mut Vec<Output>) {
        (self.producer_ids, self.is_refilling) = (ids, false);
        if !self.producer_ids.is_empty() {
            self.retry_held(now, |_| true, out);
        }
    }

    pub(super) fn retry_held(
        &mut self,
        now: Now,
        is_chosen: impl Fn(&str) -> bool,
        out: &mut Vec<Output>,
    ) {
        let mut at = 0;
        for _ in 0..self.held.len() {
            if !is_chosen(&self.held[at].id) {
                at += 1;
            } else if let Some(Held {
                ticket,
                id,
                action,
                account,
                ..
            }) = self.held.remove(at)
            {
                self.handle_for(
                    account,
                    now,
                    ticket,
                    Request::One {
                        id,
                        action,
                        is_confirmed: false,
                    },
                    out,
                );
            }
        }
    }

    /// The next id is at hand before a transaction exhausts its epochs.
    fn order_producer_ids(&mut self, out: &mut Vec<Output>) {
        if self.producer_ids.is_empty() && !std::mem::replace(&mut self.is_refilling, true) {
            out.push(Output::Order(Order::ProducerIds));
        }
    }

    fn validate(&self, id: &str, action: &Action) -> Result<(), ErrorCode> {
        if !(1..=TRANSACTIONAL_ID_BYTES_MAX).contains(&id.len()) {
            return Err(ErrorCode::InvalidRequest);
        }
        if let Action::Init { timeout_ms, .. } = *action
            && !(1..=self.config.timeout_max_ms).contains(&timeout_ms.into())
        {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        let partition = self.partitions.get(&self.index_of(id));
        partition
            .ok_or(ErrorCode::NotCoordinator)?
            .phase
            .check_active()
    }

    fn apply(
        &mut self,
        now: Now,
        id: &Arc<str>,
        action: &Action,
        account: Option<&Account>,
    ) -> Result<Applied, ErrorCode> {
        self.make_room(id, action, account)?;
        let index = self.index_of(id);
        if self.must_hold(index, action) {
            return Err(WAIT);
        }
        let entries = &mut self
            .partitions
            .get_mut(&index)
            .expect("it is active")
            .entries;
        let mut rules = Rules {
            now_ms: now.wall_ms,
            epoch_max: self.config.epoch_max,
            producer_ids: &mut self.producer_ids,
        };
        let applied = match (entries.get_mut(id), action) {
            (Some(entry), _) => rules.apply(&mut entry.record, action),
            (
                None,
                Action::Init {
                    timeout_ms,
                    resumes,
                },
            ) => {
                entries.insert(Arc::clone(id), rules.create(*timeout_ms, *resumes)?);
                Ok(Applied::Changed)
            }
            (None, Action::Describe) => Err(ErrorCode::TransactionalIdNotFound),
            (None, Action::Add { .. } | Action::Verify { .. } | Action::End { .. }) => {
                Err(ErrorCode::InvalidProducerIdMapping)
            }
        };

        if let (Ok(Applied::Changed), Some(account)) = (&applied, account) {
            entries.charge(id, account);
        }
        applied
    }

    /// Responds once the record of the id is committed.
    fn respond(
        &mut self,
        ticket: Ticket,
        id: &str,
        result: Result<&Action, ErrorCode>,
        out: &mut Vec<Output>,
    ) {
        let partition = &self.partitions[&self.index_of(id)];
        let entry = partition.entries.get(id);
        let response = match (result, entry) {
            (Err(code), _) => Response::Rejected(code),
            (Ok(Action::Describe), Some(entry)) => {
                Response::Described(Box::new(entry.record.clone()))
            }
            (Ok(_), Some(entry)) => Response::Granted(Grant {
                producer: entry.record.current(),
                stamp: Stamp {
                    epoch: partition.leader_epoch,
                    offset: entry.offset,
                },
            }),
            (Ok(_), None) => unreachable!("an action succeeds only with a record"),
        };
        self.respond_when_committed(ticket, id, response, out);
    }

    pub(super) fn respond_when_committed(
        &mut self,
        ticket: Ticket,
        id: &str,
        response: Response,
        out: &mut Vec<Output>,
    ) {
        let partition = self.partition_mut(self.index_of(id));
        let entry = partition.entries.get(id);
        match entry.and_then(|it| it.write).filter(|_| !mutant("T10")) {
            Some(write) => partition.respond_after(write, ticket, response),
            None => out.push(Output::Answer(ticket, response)),
        }
    }

    fn list(
        &self,
        now: Now,
        filter: &Filter,
        after: Option<&ListCursor>,
    ) -> Result<Response, ErrorCode> {
        self.partitions
            .values()
            .try_for_each(|it| it.phase.check_active())?;

        let partitions = self.partitions.range(after.map_or(0, |it| it.partition)..);
        let entries = partitions.flat_map(|(&index, partition)| {
            let last = after.filter(|it| it.partition == index).map(|it| &*it.key);
            let entries = partition.entries.entries_after(last);
            entries.map(move |(id, entry)| (index, id, &entry.record))
        });
        let page = Vec::from_iter(entries.take(LIST_PAGE_KEYS));
        let next = page
            .get(LIST_PAGE_KEYS - 1)
            .map(|&(partition, id, _)| ListCursor {
                partition,
                key: Arc::clone(id),
            });

        let ids = page
            .into_iter()
            .filter(|(_, id, record)| filter.passes(now, id, record))
            .map(|(_, id, record)| (Arc::clone(id), record.producer.id, record.state));
        Ok(Response::Listed(ids.collect(), next))
    }
}
