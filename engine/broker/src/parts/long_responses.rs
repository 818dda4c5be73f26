//! Responses with so many rows that the core encodes them in slices, and serves others in between.
//!
//! Each row is encoded at one moment, but two rows may show different moments between the request and its
//! response. Holding the image instead would let any client delay a failover.
//!
//! A slice may first query partitions or coordinators. Its response then waits, and the others go on.

pub mod inquiries;
pub mod names;
pub mod partitions;

use std::any::Any;
use std::collections::VecDeque;

use highwater_base::Now;
use highwater_base::mutants::mutant;
use highwater_port::{Outbox, SendPiece};
use highwater_wire::EncodeError;
use highwater_wire::array::Element;
use highwater_wire::writer::put_array_length;

use crate::base::connection::Answer;
use crate::base::jobs::Job;
use crate::base::memory_budget::request_bytes_max;
use crate::base::message::{Message, QueryResult};
use crate::base::request::{HeldRequest, Request};
use crate::base::request_order::State;
use crate::core::gather::Finish;
use crate::core::{Core, Encoded};
use crate::parts::coordinators::Coordinators;
use crate::parts::host::HostContext;
use crate::parts::query::{Queries, TopicQuery};
use crate::policies::Policies;

/// Longer runs of encoded bytes are moved instead of copied.
const RUN_BYTES: usize = 32 << 10;

/// The rows of a response that are still to be encoded.
pub trait Rows {
    /// The queries whose replies the next slice needs. Called once before each slice.
    fn next_queries(&mut self, _: &Core, _: &Request) -> Vec<TopicQuery> {
        Vec::new()
    }

    /// How long the replies to those queries may take, if the request says so.
    fn timeout_ms(&self) -> Option<i32> {
        None
    }

    /// Sends the requests to coordinators that the next slice needs. False if it needs none.
    fn ask(&mut self, _: &mut Coordinators, _: &mut HostContext<'_>, _: &Request) -> bool {
        false
    }

    /// Takes the responses to [`Rows::ask`], and returns their memory in bytes.
    fn receive(&mut self, _: &Core, _: &Request, _: Box<dyn Any + Send>) -> usize {
        unreachable!("these rows ask no coordinator")
    }

    /// Encodes the next rows, for about a quarter of a millisecond.
    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        replies: &[QueryResult],
    ) -> Result<Slice, EncodeError>;

    fn is_empty(&self) -> bool;

    /// Encodes the whole response with `count` default rows.
    fn encode_blank(
        &self,
        core: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded;
}

/// Some encoded rows.
#[derive(Default)]
pub struct Slice {
    rows: usize,
    /// What precedes `bytes`. A row may have megabytes, which take too long to copy.
    runs: Vec<Vec<u8>>,
    bytes: Vec<u8>,
}

impl Slice {
    pub fn rows(&self) -> usize {
        self.rows
    }

    pub fn push<'a>(&mut self, request: &Request, row: &impl Element<'a>) -> Encoded {
        if self.bytes.len() >= RUN_BYTES {
            self.runs.push(std::mem::take(&mut self.bytes));
        }
        self.rows += 1;
        encode_row(request, row, &mut self.bytes)
    }

    /// Adds the rows of another slice.
    pub fn append(&mut self, other: Slice) {
        self.rows += other.rows;
        self.append_bytes(other);
    }

    fn append_bytes(&mut self, mut other: Slice) {
        if other.runs.is_empty() && other.bytes.len() < RUN_BYTES {
            return self.bytes.extend_from_slice(&other.bytes);
        }
        self.runs
            .push(std::mem::replace(&mut self.bytes, other.bytes));
        self.runs.append(&mut other.runs);
    }

    /// Adds a row with an array of the rows `inner`. `blank` encodes it with a number of default ones.
    pub fn push_around(
        &mut self,
        request: &Request,
        inner: Slice,
        blank: impl Fn(usize, &mut Vec<u8>) -> Encoded,
    ) -> Encoded {
        self.rows += 1;
        if inner.rows == 0 {
            return blank(0, &mut self.bytes);
        }

        let (head, tail) = surroundings(request, inner.rows, blank)?;
        self.bytes.extend_from_slice(&head);
        self.append_bytes(inner);
        self.bytes.extend_from_slice(&tail);
        Ok(())
    }

    /// Encodes a response that has only this slice of `rows`.
    fn encode_within(
        &self,
        core: &Core,
        request: &Request,
        rows: &dyn Rows,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let blank = |count, bytes: &mut _| rows.encode_blank(core, request, count, bytes);
        let (head, tail) = surroundings(request, self.rows, blank)?;
        bytes.reserve(head.len() + self.bytes.len() + tail.len());
        for part in [&head]
            .into_iter()
            .chain(&self.runs)
            .chain([&self.bytes, &tail])
        {
            bytes.extend_from_slice(part);
        }
        Ok(())
    }
}

/// Encodes one row in the version of a request.
pub fn encode_row<'a>(request: &Request, row: &impl Element<'a>, bytes: &mut Vec<u8>) -> Encoded {
    row.write(
        request.version,
        request.api_key.is_flexible(request.version),
        bytes,
    )
}

/// The bytes before so many rows of an array, and those after them. `blank` encodes the structure that has
/// the array, with a number of default rows.
fn surroundings(
    request: &Request,
    rows: usize,
    blank: impl Fn(usize, &mut Vec<u8>) -> Encoded,
) -> Result<(Vec<u8>, Vec<u8>), EncodeError> {
    let (mut head, mut with_row) = (Vec::new(), Vec::new());
    blank(0, &mut head)?;
    blank(1, &mut with_row)?;

    // The two first differ in the last byte of the array's length.
    let differs_at = head
        .iter()
        .zip(&with_row)
        .position(|(one, other)| one != other);
    let tail = head.split_off(differs_at.expect("their lengths differ") + 1);

    let is_flexible = request.api_key.is_flexible(request.version);
    let length_bytes = if is_flexible { 1 } else { size_of::<i32>() };
    head.truncate(head.len() - length_bytes);
    put_array_length(&mut head, rows, is_flexible)?;
    Ok((head, tail))
}

/// The content of a [`Message::LongResponse`]. The end of a gather sends it, because it has no access to
/// the [`LongResponses`].
enum Mail {
    /// A response has turned out to be long. Its connection has been charged with so many bytes.
    Begins(Request, Box<dyn Rows + Send>, usize),
    Continues(Request, Results),
}

/// What a slice has waited for.
enum Results {
    /// For [`Rows::encode_slice`].
    Partitions(Vec<QueryResult>),
    /// For [`Rows::receive`].
    Coordinators(Box<dyn Any + Send>),
}

impl Mail {
    fn send(self, core: &Core, out: &mut Outbox<Message>) {
        out.mail(core.id, Message::LongResponse(Box::new(self)));
    }
}

/// Charges the connection of a long response, and holds back its later requests that read topics.
/// Joins, syncs, heartbeats and leaves pass, so the response may show their effects.
fn hold(core: &mut Core, request: &Request, bytes: usize) {
    if let Some(connection) = core.connections.get_mut(request.connection) {
        connection.hold_bytes(request.sequence, bytes);
        // The response must not show a later commit or administrative change of the same client.
        connection.hold_back(request.sequence, State::Topics);
    }
}

struct LongResponse {
    request: Request,
    rest: Box<dyn Rows>,
    encoded_rows: usize,
    encoded_bytes: usize,
    pieces: Vec<SendPiece>,
    /// What the connection has been charged for the rows that are not encoded yet.
    prepaid_bytes: usize,
    next: Next,
}

/// The next step of a [`LongResponse`].
enum Next {
    /// It asks for what its next rows need, or encodes them if they need nothing.
    Ask,
    /// It waits for [`Results`], and takes no slice meanwhile.
    Wait,
    Encode(Results),
}

/// The long responses of a core. Their parties' accounts limit their memory.
#[derive(Default)]
pub struct LongResponses {
    /// Oldest first.
    line: VecDeque<LongResponse>,
    serves_oldest: bool,
}

/// Encodes all of `rows`, which need no query, and responds in this step.
pub fn respond_at_once(
    core: &mut Core,
    request: &Request,
    rows: &mut dyn Rows,
    out: &mut Outbox<Message>,
) {
    core.respond(request, out, |core, bytes| {
        let mut whole = rows.encode_slice(core, request, &[])?;
        while !rows.is_empty() {
            whole.append(rows.encode_slice(core, request, &[])?);
        }
        whole.encode_within(core, request, rows, bytes)
    });
}

impl LongResponses {
    /// Begins a response. `expected_bytes` are charged at once, or a client could begin thousands of
    /// responses before the first one counts.
    pub fn begin(
        &mut self,
        core: &mut Core,
        request: Request,
        rows: Box<dyn Rows>,
        expected_bytes: usize,
    ) {
        hold(core, &request, expected_bytes);
        self.enqueue(request, rows, expected_bytes);
        self.schedule(core);
    }

    fn enqueue(&mut self, request: Request, rows: Box<dyn Rows>, prepaid_bytes: usize) {
        self.line.push_back(LongResponse {
            request,
            rest: rows,
            encoded_rows: 0,
            encoded_bytes: 0,
            pieces: Vec::new(),
            prepaid_bytes,
            next: Next::Ask,
        });
    }

    fn schedule(&self, core: &mut Core) {
        if self.line.iter().any(|it| !matches!(it.next, Next::Wait)) {
            core.jobs.request(Job::LongResponses);
        }
    }

    /// [`Message::LongResponse`] has arrived.
    pub fn receive(&mut self, core: &mut Core, mail: Box<dyn Any + Send>) {
        match *mail.downcast().expect("long responses send it") {
            Mail::Begins(request, rows, bytes) => self.enqueue(request, rows, bytes),
            Mail::Continues(request, results) => {
                // The response is gone if its connection has closed.
                let slot = |it: &Request| (it.connection, it.sequence);
                let mut line = self.line.iter_mut();
                if let Some(response) = line.find(|it| slot(&it.request) == slot(&request)) {
                    response.next = Next::Encode(results);
                }
            }
        }
        self.schedule(core);
    }

    /// Runs a slice of [`Job::LongResponses`]: one step of one response.
    pub fn step(
        &mut self,
        core: &mut Core,
        policies: &mut Policies,
        queries: &mut Queries,
        coordinators: &mut Coordinators,
        now: Now,
        out: &mut Outbox<Message>,
    ) {
        self.forget_closed(core);
        let Some(at) = self.choose() else { return };

        let response = &mut self.line[at];
        let request = response.request;
        match std::mem::replace(&mut response.next, Next::Wait) {
            Next::Ask => {
                let parts = response.rest.next_queries(core, &request);
                let mut cx = HostContext {
                    now,
                    out,
                    core,
                    calls: &mut policies.calls,
                    guards: &mut policies.guards,
                    queries,
                };
                let has_asked = response.rest.ask(coordinators, &mut cx, &request);
                if !has_asked && parts.is_empty() {
                    self.advance(core, at, &[], out);
                } else if !has_asked {
                    let finish: Finish<_> = Box::new(|core, out, held, replies| {
                        let results = Results::Partitions(replies.into_vec());
                        Mail::Continues(held.request, results).send(core, out);
                    });
                    let held = HeldRequest::bare(request);
                    let timeout_ms = response.rest.timeout_ms();
                    queries.gather_for(core, policies, held, finish, (parts, timeout_ms), out);
                }
            }
            Next::Encode(Results::Partitions(replies)) => self.advance(core, at, &replies, out),
            Next::Encode(Results::Coordinators(responses)) => {
                let bytes = response.rest.receive(core, &request, responses);
                let unpaid = bytes.saturating_sub(response.prepaid_bytes);
                response.prepaid_bytes += unpaid;
                hold(core, &request, unpaid);
                self.advance(core, at, &[], out);
            }
            Next::Wait => unreachable!("a response that waits is not chosen"),
        }
        self.schedule(core);
    }

    /// Nobody pays for the response of a connection that has closed.
    fn forget_closed(&mut self, core: &Core) {
        self.line
            .retain(|it| core.connections.get(it.request.connection).is_some());
    }

    /// Encodes one slice of a response, and sends the response after its last.
    fn advance(
        &mut self,
        core: &mut Core,
        at: usize,
        replies: &[QueryResult],
        out: &mut Outbox<Message>,
    ) {
        let mut response = self.line.remove(at).expect("the caller has found it");
        response.next = Next::Ask;

        let request = response.request;
        let result = response.encode_slice(core, replies).and_then(|()| {
            if response.rest.is_empty() {
                return response.send(core, out);
            }
            self.line.insert(at, response);
            Ok(())
        });
        if result.is_err() {
            core.respond(&request, out, |_, _| result);
        }
    }

    /// Alternates between the oldest response and the shortest: each one ends, and a short one ends soon.
    fn choose(&mut self) -> Option<usize> {
        // Results come first, because no connection is charged for them until they are encoded.
        let has_results = |it: &LongResponse| matches!(it.next, Next::Encode(_));
        if let Some(at) = self.line.iter().position(has_results) {
            return Some(at);
        }

        self.serves_oldest = !self.serves_oldest;
        let mut ready = (0..self.line.len()).filter(|at| matches!(self.line[*at].next, Next::Ask));
        if self.serves_oldest {
            return ready.next();
        }
        ready.min_by_key(|at| self.line[*at].prepaid_bytes)
    }
}

impl LongResponse {
    fn encode_slice(&mut self, core: &mut Core, replies: &[QueryResult]) -> Encoded {
        let Slice { rows, runs, bytes } = self.rest.encode_slice(core, &self.request, replies)?;
        self.encoded_rows += rows;

        for mut run in runs.into_iter().chain([bytes]).filter(|it| !it.is_empty()) {
            let prepaid = run.len().min(self.prepaid_bytes);
            self.prepaid_bytes -= prepaid;
            hold(core, &self.request, run.len() - prepaid);

            run.shrink_to_fit();
            self.encoded_bytes += run.len();
            self.pieces.push(SendPiece::Bytes(run));
        }

        // A listing of the whole node may need the share of every core.
        let allowed = request_bytes_max(&core.node.config) * core.cores;
        if self.encoded_bytes > allowed && !mutant("M22") {
            return Err(EncodeError::TooLarge { allowed });
        }
        Ok(())
    }

    fn send(mut self, core: &mut Core, out: &mut Outbox<Message>) -> Encoded {
        let (head, tail) = surroundings(&self.request, self.encoded_rows, |count, bytes| {
            self.rest.encode_blank(core, &self.request, count, bytes)
        })?;
        self.pieces.push(SendPiece::Bytes(tail));

        let rest_bytes = self.pieces.iter().map(SendPiece::len).sum();
        let first = core.begin_response(&self.request, rest_bytes, out, |_, bytes| {
            bytes.extend_from_slice(&head);
            Ok(())
        });

        // The connections keep the list of each response for a later one, so it has to come from them.
        let mut pieces = core.connections.take_pieces();
        pieces.extend(first.map(SendPiece::Bytes));
        pieces.append(&mut self.pieces);
        let Request {
            connection,
            sequence,
            ..
        } = self.request;
        core.connections
            .complete(connection, sequence, Answer::Many(pieces), out);
        Ok(())
    }
}
