//! Tells a partition's leader what has become of a transaction that is open in its log.
//!
//! | the coordinator has | ordinary inquiry | the transaction is suspect |
//! |---|---|---|
//! | an ongoing transaction with that partition and epoch | open | fences the producer; aborted |
//! | a prepared transaction with that partition | open | as below |
//! | anything else | ended | committed if [`Record::outcome_of`] proves it, else aborted |
//!
//! A leader acts on every verdict but *open*, so those wait for confirmed leadership and committed state.

use std::sync::Arc;

use highwater_base::coordinator::Ticket;
use highwater_base::mutants::mutant;
use highwater_base::transaction::Outcome;
use highwater_base::{ErrorCode, Now};

use super::{Coordinator, Order};
use crate::Output;
use crate::call::{Inquiry, Verdict};
use crate::record::{Record, State};
use crate::request::{Request, Response};

/// Whether the record's transaction will send a marker to the inquiring partition.
fn covers(record: &Record, inquiry: Inquiry) -> bool {
    let (topic, number) = inquiry.partition;
    let mut topics = record.partitions.iter();
    topics.any(|((_, id), numbers)| *id == topic && numbers.contains(&number))
        && (record.state != State::Ongoing || record.producer == inquiry.producer)
        && !mutant("T35")
}

impl Coordinator {
    pub(super) fn inquire(
        &mut self,
        now: Now,
        ticket: Ticket,
        (index, inquiry): (u32, Inquiry),
        is_confirmed: bool,
        out: &mut Vec<Output>,
    ) -> Result<(), ErrorCode> {
        let partition = self
            .partitions
            .get(&index)
            .ok_or(ErrorCode::NotCoordinator)?;
        partition.phase.check_active()?;
        let known = partition.entries.of_producer(inquiry.producer.id);
        let is_covered = known.is_some_and(|(_, entry)| covers(&entry.record, inquiry));
        if is_covered && !inquiry.is_suspect {
            out.push(Output::Answer(ticket, Response::Verdict(Verdict::Open)));
        } else if !is_confirmed && !mutant("T36") {
            let request = Request::Inquire {
                index,
                inquiry,
                is_confirmed: true,
            };
            out.push(Output::Order(Order::Confirm(ticket, request)));
        } else if let Some(id) = known.map(|(id, _)| Arc::clone(id)) {
            let record = &mut self.entry_mut(&id).expect("it is indexed").record;
            let outcome = if is_covered && record.state == State::Ongoing {
                if !mutant("T37") {
                    record.fence(Some(record.producer));
                }
                self.changed(now, &id, out);
                Outcome::Abort
            } else {
                record.outcome_of(inquiry.producer.epoch)
            };
            let response = Response::Verdict(Verdict::Ended(outcome));
            self.respond_when_committed(ticket, &id, response, out);
        } else {
            out.push(Output::Answer(ticket, Response::Verdict(Verdict::Unknown)));
        }
        Ok(())
    }
}
