//! Responses with so many rows that the core encodes them in slices, and serves others in between.
//!
//! Each row is encoded at one moment, but two rows may show different moments between the request and its
//! response. Holding the image instead would let any client delay a failover.

use std::collections::VecDeque;

use highwater_port::{Outbox, SendPiece};
use highwater_wire::EncodeError;
use highwater_wire::array::Element;
use highwater_wire::writer::put_array_length;

use crate::base::connection::Answer;
use crate::base::message::Message;
use crate::base::request::Request;
use crate::base::request_order::State;
use crate::core::{Core, Encoded};

/// The rows of a response that are still to be encoded.
pub trait Rows {
    /// Encodes the next rows, for about a quarter of a millisecond.
    fn encode_slice(&mut self, core: &Core, request: &Request) -> Result<Slice, EncodeError>;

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
pub struct Slice {
    rows: usize,
    bytes: Vec<u8>,
}

impl Slice {
    pub fn of<'a>(request: &Request, rows: &[impl Element<'a>]) -> Result<Slice, EncodeError> {
        let is_flexible = request.api_key.is_flexible(request.version);
        let mut bytes = Vec::new();
        for row in rows {
            row.write(request.version, is_flexible, &mut bytes)?;
        }
        bytes.shrink_to_fit();
        Ok(Slice {
            rows: rows.len(),
            bytes,
        })
    }
}

struct LongResponse {
    request: Request,
    rest: Box<dyn Rows>,
    encoded_rows: usize,
    pieces: Vec<SendPiece>,
    /// What the connection has been charged for the rows that are not encoded yet.
    prepaid_bytes: usize,
}

/// The long responses of a core. Their parties' accounts limit their memory.
#[derive(Default)]
pub struct LongResponses {
    /// Oldest first. While it has any, one [`Message::LongResponse`] is under way.
    line: VecDeque<LongResponse>,
    serves_oldest: bool,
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
        out: &mut Outbox<Message>,
    ) {
        let Some(connection) = core.connections.get_mut(request.connection) else {
            return;
        };
        connection.hold_bytes(request.sequence, expected_bytes);
        // The response must not show a change that the client has requested after it.
        connection.hold_back(request.sequence, State::Topics);

        if self.line.is_empty() {
            out.continue_later(core.id, Message::LongResponse);
        }
        self.line.push_back(LongResponse {
            request,
            rest: rows,
            encoded_rows: 0,
            pieces: Vec::new(),
            prepaid_bytes: expected_bytes,
        });
    }

    /// [`Message::LongResponse`] has arrived.
    pub fn step(&mut self, core: &mut Core, out: &mut Outbox<Message>) {
        // Nobody pays for the response of a connection that has closed.
        self.line
            .retain(|it| core.connections.get(it.request.connection).is_some());

        let at = self.choose();
        if let Some(mut response) = self.line.remove(at) {
            let request = response.request;
            let result = response.encode_slice(core).and_then(|()| {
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

        if !self.line.is_empty() {
            out.continue_later(core.id, Message::LongResponse);
        }
    }

    /// Alternates between the oldest response and the shortest: each one ends, and a short one ends soon.
    fn choose(&mut self) -> usize {
        self.serves_oldest = !self.serves_oldest;
        if self.serves_oldest {
            return 0;
        }
        (0..self.line.len())
            .min_by_key(|at| self.line[*at].prepaid_bytes)
            .unwrap_or(0)
    }
}

impl LongResponse {
    fn encode_slice(&mut self, core: &mut Core) -> Encoded {
        let Slice { rows, bytes } = self.rest.encode_slice(core, &self.request)?;

        let prepaid = bytes.len().min(self.prepaid_bytes);
        self.prepaid_bytes -= prepaid;
        if let Some(connection) = core.connections.get_mut(self.request.connection) {
            connection.hold_bytes(self.request.sequence, bytes.len() - prepaid);
        }

        self.encoded_rows += rows;
        self.pieces.push(SendPiece::Bytes(bytes));
        Ok(())
    }

    /// The bytes of the body before the rows, and those after them.
    fn surroundings(&self, core: &Core) -> Result<(Vec<u8>, Vec<u8>), EncodeError> {
        let request = &self.request;
        let (mut head, mut with_row) = (Vec::new(), Vec::new());
        self.rest.encode_blank(core, request, 0, &mut head)?;
        self.rest.encode_blank(core, request, 1, &mut with_row)?;

        // The two first differ in the last byte of the array's length.
        let differs_at = head
            .iter()
            .zip(&with_row)
            .position(|(one, other)| one != other);
        let tail = head.split_off(differs_at.expect("their lengths differ") + 1);

        let is_flexible = request.api_key.is_flexible(request.version);
        let length_bytes = if is_flexible { 1 } else { size_of::<i32>() };
        head.truncate(head.len() - length_bytes);
        put_array_length(&mut head, self.encoded_rows, is_flexible)?;
        Ok((head, tail))
    }

    fn send(mut self, core: &mut Core, out: &mut Outbox<Message>) -> Encoded {
        let (head, tail) = self.surroundings(core)?;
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
