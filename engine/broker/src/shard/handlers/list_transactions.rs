//! ListTransactions (key 66): the transactional ids of every core of this node.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_base::{CoreId, ErrorCode};
use highwater_security::acl::ResourceType;
use highwater_transactions::{Filter, State};
use highwater_wire::Array;
use highwater_wire::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState,
};
use highwater_wire::pattern::Pattern;

use super::{Context, Encoded, Handled, Owners, Respond, check_entries};
use crate::base::request::Arrived;
use crate::parts::coordinators::transactions::List;
use crate::parts::host::requests::{ClientRequest, Responses};

/// States of Kafka that no transaction has here.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

fn state_named(name: &str) -> Option<State> {
    State::ALL.iter().find(|it| it.1 == name).map(|it| it.0)
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(ListTransactionsRequest::parse)?;
    check_entries([
        decoded.state_filters.len(),
        decoded.producer_id_filters.len(),
    ])?;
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
    let parts: Vec<_> = cores
        .map(|core| {
            (
                error.map_or(Ok(cx.core.access(&arrived.request).to_list().at(core)), Err),
                List(Arc::clone(&filter)),
            )
        })
        .collect();
    cx.ask_cores(ClientRequest::new(arrived.hold(), encode), parts);
    Ok(())
}

fn encode(to: Respond<'_>, replies: &Responses<List>) -> Encoded {
    let decoded = to.held.decode(ListTransactionsRequest::parse);
    let (mut error_code, mut states) = (0, Vec::new());
    for reply in replies.iter() {
        match reply {
            Ok(rows) => states.extend(
                rows.iter()
                    .filter(|it| {
                        to.core
                            .access(&to.held.request)
                            .sees(ResourceType::TransactionalId, &it.0)
                    })
                    .map(|(id, producer_id, state)| TransactionState {
                        transactional_id: id,
                        producer_id: *producer_id,
                        transaction_state: state.name(),
                    }),
            ),
            Err(code) => error_code = code.code(),
        }
    }
    let unknown: Vec<_> = decoded
        .state_filters
        .iter()
        .filter(|it| state_named(it).is_none() && !UNUSED_STATES.contains(it))
        .collect();
    let response = ListTransactionsResponse {
        error_code,
        unknown_state_filters: Array::from(&unknown),
        transaction_states: Array::from(&states),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}
