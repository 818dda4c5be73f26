//! A response from the state of coordinators, such as the descriptions of 10,000 groups.
//!
//! The request is divided into *parts*, each for one key or for one page of a listing. A few are sent,
//! their responses are encoded, and then the next ones are sent. The response to a part is taken at one
//! moment. It becomes a *row* with *items*, such as a group with members, which may take several slices.

use std::any::Any;
use std::collections::VecDeque;

use highwater_wire::EncodeError;

use super::{Mail, Results, Rows, Slice, hold, respond_at_once};
use crate::base::message::QueryResult;
use crate::base::request::{HeldRequest, Request};
use crate::core::gather::Finish;
use crate::core::{Core, Encoded};
use crate::parts::coordinators::{Coordinators, Listed};
use crate::parts::host::HostContext;
use crate::parts::host::requests::{Ask, ClientRequest, Route};

/// The memory of the rows and items that one slice encodes. Time is about proportional to it.
const SLICE_BYTES: usize = 64 << 10;
/// The memory of a row without its items, and of a part that has not been sent.
const ROW_BYTES: usize = 512;
const UNSENT_BYTES: usize = 64;
/// The parts that are sent together: at first, and at most when their responses have been small.
const PARTS_FIRST: usize = 16;
const PARTS_MAX: usize = 64;

/// A request to a coordinator. Without a route it goes to the coordinator of its key.
pub type Part<I> = (<I as Inquiry>::Key, Option<Route>, <I as Inquiry>::Ask);
/// The coordinator's response to a [`Part`].
pub type Response<I> = <<I as Inquiry>::Ask as Ask>::Response;

/// A request of one API whose parts are independent, and the layout of its response.
pub trait Inquiry: Sized + Send + 'static {
    type Ask: Ask<Coordinator: Listed, Response: Send>;
    /// What is kept of a part until its response arrives.
    type Key: Send;
    type Row: Send;
    type Item: Send;
    /// Whether a response can lead to a further part.
    const IS_PAGED: bool = false;

    /// How many parts have not been sent, at most.
    fn parts_left(&self) -> usize;

    /// At most `count` parts. Returning none must still bring the end nearer.
    fn next_parts(&mut self, core: &Core, request: &Request, count: usize) -> Vec<Part<Self>>;

    fn receive(
        &mut self,
        core: &Core,
        request: &Request,
        key: Self::Key,
        response: Response<Self>,
    ) -> (Self::Row, Vec<Self::Item>);

    /// About the memory of an item, in bytes.
    fn item_bytes(item: &Self::Item) -> usize;

    /// Adds an item, unless the client may not see it.
    fn encode_item(
        core: &Core,
        request: &Request,
        row: &Self::Row,
        item: &Self::Item,
        items: &mut Slice,
    ) -> Encoded;

    /// Adds a row around its items. By default the response lists the items themselves.
    fn encode_row(
        &self,
        _: &Core,
        _: &Request,
        _: &Self::Row,
        items: Slice,
        rows: &mut Slice,
    ) -> Encoded {
        rows.append(items);
        Ok(())
    }

    /// Encodes the response with `count` default rows.
    fn encode_response(&self, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded;
}

struct InquiryRows<I: Inquiry> {
    inquiry: I,
    /// Of the parts that have been sent and have no responses yet.
    keys: Vec<I::Key>,
    /// How many parts are sent next.
    parts: usize,
    received: VecDeque<(I::Row, std::vec::IntoIter<I::Item>)>,
    /// The encoded items of the first row.
    items: Slice,
}

/// Sends the first parts. A short response leaves as soon as their responses have arrived.
pub fn begin<I: Inquiry>(
    all: &mut Coordinators,
    cx: &mut HostContext<'_>,
    request: Request,
    inquiry: I,
) {
    let mut rows = Box::new(InquiryRows {
        inquiry,
        keys: Vec::new(),
        parts: PARTS_FIRST,
        received: VecDeque::new(),
        items: Slice::default(),
    });
    let parts = rows.next_parts(cx.core, &request);
    let unsent_bytes = rows.inquiry.parts_left() * UNSENT_BYTES;
    if I::IS_PAGED || unsent_bytes > 0 {
        hold(cx.core, &request, unsent_bytes);
    }

    let finish: Finish<_> = Box::new(move |core, out, _, responses| {
        let bytes = rows.take_responses(core, &request, responses.into_vec());
        if bytes >= SLICE_BYTES || rows.inquiry.parts_left() > 0 {
            hold(core, &request, bytes);
            return Mail::Begins(request, rows, unsent_bytes + bytes).send(core, out);
        }

        respond_at_once(core, &request, &mut *rows, out);
    });
    send(all, cx, request, parts, finish);
}

fn send<A: Ask<Coordinator: Listed>>(
    all: &mut Coordinators,
    cx: &mut HostContext<'_>,
    request: Request,
    parts: Vec<(Option<Route>, A)>,
    finish: Finish<A::Response>,
) {
    let request = ClientRequest::then(HeldRequest::bare(request), finish);
    A::Coordinator::host(all).query(cx, request, parts.into_iter());
}

impl<I: Inquiry> InquiryRows<I> {
    fn next_parts(&mut self, core: &Core, request: &Request) -> Vec<(Option<Route>, I::Ask)> {
        let parts = self.inquiry.next_parts(core, request, self.parts);
        let (keys, parts) = parts
            .into_iter()
            .map(|(key, route, ask)| (key, (route, ask)))
            .unzip();
        self.keys = keys;
        parts
    }

    /// Returns their memory.
    fn take_responses(
        &mut self,
        core: &Core,
        request: &Request,
        responses: Vec<Response<I>>,
    ) -> usize {
        let count = responses.len();
        assert_eq!(count, self.keys.len(), "each part has a response");

        let mut bytes = 0;
        for (key, response) in self.keys.drain(..).zip(responses) {
            let (row, items) = self.inquiry.receive(core, request, key, response);
            bytes += ROW_BYTES + items.iter().map(I::item_bytes).sum::<usize>();
            self.received.push_back((row, items.into_iter()));
        }

        // A coordinator handles the parts in one turn, so it gets fewer of them if its groups are large.
        if let Some(fitting) = (count * SLICE_BYTES).checked_div(bytes) {
            self.parts = fitting.clamp(1, PARTS_MAX.min(2 * self.parts));
        }
        bytes
    }
}

impl<I: Inquiry> Rows for InquiryRows<I> {
    fn ask(&mut self, all: &mut Coordinators, cx: &mut HostContext<'_>, request: &Request) -> bool {
        if !self.received.is_empty() {
            return false;
        }

        let parts = self.next_parts(cx.core, request);
        let finish: Finish<Response<I>> = Box::new(|core, out, held, responses| {
            let results = Results::Coordinators(Box::new(responses.into_vec()));
            Mail::Continues(held.request, results).send(core, out);
        });
        send(all, cx, *request, parts, finish);
        true
    }

    fn receive(&mut self, core: &Core, request: &Request, responses: Box<dyn Any + Send>) -> usize {
        let responses = responses
            .downcast()
            .expect("these rows have asked for them");
        self.take_responses(core, request, *responses)
    }

    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        _: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        let (mut slice, mut bytes) = (Slice::default(), 0);
        while bytes < SLICE_BYTES
            && let Some((row, items)) = self.received.front_mut()
        {
            if let Some(item) = items.next() {
                I::encode_item(core, request, row, &item, &mut self.items)?;
                bytes += I::item_bytes(&item);
            } else {
                let items = std::mem::take(&mut self.items);
                self.inquiry
                    .encode_row(core, request, row, items, &mut slice)?;
                self.received.pop_front();
                bytes += ROW_BYTES;
            }
        }
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.received.is_empty() && self.inquiry.parts_left() == 0
    }

    fn encode_blank(
        &self,
        _: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        self.inquiry.encode_response(request, count, bytes)
    }
}
