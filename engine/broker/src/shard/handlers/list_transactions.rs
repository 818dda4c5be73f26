//! ListTransactions (key 66): the transactional ids of every core of this node.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use highwater_base::coordinator::ListCursor;
use highwater_base::{CoreId, ErrorCode};
use highwater_security::acl::ResourceType;
use highwater_transactions::{Filter, ListedId, State};
use highwater_wire::Array;
use highwater_wire::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState,
};
use highwater_wire::pattern::Pattern;

use super::{Context, Encoded, Handled, Owners};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::parts::coordinators::transactions::List;
use crate::parts::long_responses::Slice;
use crate::parts::long_responses::inquiries::{Inquiry, Part, Response};

/// States of Kafka that no transaction has here.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
/// The memory of a listed id, beside its text.
const ID_BYTES: usize = 64;

struct TransactionListing {
    filter: Arc<Filter>,
    unknown_states: Vec<String>,
    /// The next page of each core that has one.
    pages: VecDeque<(CoreId, Option<ListCursor>)>,
    error: Option<ErrorCode>,
}

fn state_named(name: &str) -> Option<State> {
    State::ALL.iter().find(|it| it.1 == name).map(|it| it.0)
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ListTransactionsRequest::parse)?;
    let pattern = decoded
        .transactional_id_pattern
        .filter(|it| !it.is_empty())
        .map(Pattern::new)
        .transpose();
    let error = pattern
        .is_err()
        .then_some(ErrorCode::InvalidRegularExpression);
    let filter = Arc::new(Filter {
        states: (!decoded.state_filters.is_empty()).then(|| {
            BTreeSet::from_iter(decoded.state_filters)
                .into_iter()
                .filter_map(state_named)
                .collect()
        }),
        producer_ids: Vec::from_iter(BTreeSet::from_iter(decoded.producer_id_filters)),
        running_for_ms: Some(decoded.duration_filter).filter(|ms| *ms >= 0),
        pattern: pattern.unwrap_or_default(),
    });
    // In direct mode clients ask each core as a broker of its own, and do not drop repetitions.
    let cores = (0..cx.core.cores as u16)
        .map(CoreId)
        .filter(|it| cx.core.node.broker_of(*it) == cx.core.node.broker_of(cx.core.id));
    let pages = cores.filter(|_| error.is_none()).map(|it| (it, None));

    let states = decoded.state_filters.iter();
    let unknown = states.filter(|it| state_named(it).is_none() && !UNUSED_STATES.contains(it));
    let listing = TransactionListing {
        filter,
        unknown_states: unknown.map(String::from).collect(),
        pages: pages.collect(),
        error,
    };
    cx.inquire(arrived.request, listing);
    Ok(())
}

impl Inquiry for TransactionListing {
    type Ask = List;
    type Key = CoreId;
    type Row = ();
    type Item = ListedId;
    const IS_PAGED: bool = true;

    fn parts_left(&self) -> usize {
        self.pages.len()
    }

    fn next_parts(&mut self, core: &Core, request: &Request, count: usize) -> Vec<Part<Self>> {
        let permit = core.access(request).to_list();
        let pages = self.pages.drain(..count.min(self.pages.len()));
        let parts = pages.map(|(owner, after)| {
            let list = List(Arc::clone(&self.filter), after);
            (owner, Some(Ok(permit.at(owner))), list)
        });
        parts.collect()
    }

    fn receive(
        &mut self,
        _: &Core,
        _: &Request,
        owner: CoreId,
        page: Response<Self>,
    ) -> ((), Vec<ListedId>) {
        let page = page.inspect_err(|code| self.error = Some(*code));
        let (ids, next) = page.unwrap_or_default();
        if next.is_some() {
            self.pages.push_back((owner, next));
        }
        ((), ids)
    }

    fn item_bytes((id, ..): &ListedId) -> usize {
        ID_BYTES + id.len()
    }

    fn encode_item(
        core: &Core,
        request: &Request,
        (): &(),
        (id, producer_id, state): &ListedId,
        items: &mut Slice,
    ) -> Encoded {
        if !core.access(request).sees(ResourceType::TransactionalId, id) {
            return Ok(());
        }
        let listed = TransactionState {
            transactional_id: id,
            producer_id: *producer_id,
            transaction_state: state.name(),
        };
        items.push(request, &listed)
    }

    fn encode_response(&self, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let unknown = Vec::from_iter(self.unknown_states.iter().map(String::as_str));
        let rows = vec![TransactionState::default(); count];
        let response = ListTransactionsResponse {
            error_code: self.error.map_or(0, ErrorCode::code),
            unknown_state_filters: Array::from(&unknown),
            transaction_states: Array::from(&rows),
            ..Default::default()
        };
        response.encode(request.version, bytes)
    }
}
