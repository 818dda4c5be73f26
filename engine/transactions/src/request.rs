//! Requests to the coordinator and its responses, free of API versions.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::coordinator::ListCursor;
use highwater_base::transaction::{Outcome, ProducerEpoch, Protocol};
use highwater_wire::pattern::Pattern;

use crate::call::{Inquiry, Verdict};
use crate::guard::Stamp;
use crate::record::{Record, State, TopicPartitions};

/// What a request wants of one transactional id.
#[derive(Clone, Debug)]
pub enum Action {
    /// InitProducerId. With `resumes`, a running producer wants a new epoch (KIP-360).
    Init {
        timeout_ms: i32,
        resumes: Option<ProducerEpoch>,
    },
    /// Adds partitions, whose topics exist in the metadata up to `metadata_end`.
    Add {
        producer: ProducerEpoch,
        partitions: TopicPartitions,
        metadata_end: u64,
    },
    /// Whether the partitions were added.
    Verify {
        producer: ProducerEpoch,
        partitions: TopicPartitions,
    },
    End {
        producer: ProducerEpoch,
        outcome: Outcome,
        protocol: Protocol,
    },
    Describe,
}

/// Which ids ListTransactions wants.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub states: Option<Vec<State>>,
    /// Sorted; empty for all.
    pub producer_ids: Vec<i64>,
    pub running_for_ms: Option<i64>,
    pub pattern: Option<Pattern>,
}

#[derive(Clone, Debug)]
pub enum Request {
    One {
        id: Arc<str>,
        action: Action,
        /// The host passes it on only once it has confirmed that this node still leads.
        is_confirmed: bool,
    },
    /// The first page of the ids, or the one after a cursor.
    List(Arc<Filter>, Option<ListCursor>),
    Inquire {
        /// The partition of `__transaction_state` that is asked.
        index: u32,
        inquiry: Inquiry,
        is_confirmed: bool,
    },
}

impl Request {
    #[must_use]
    pub fn new(id: &str, action: Action) -> Request {
        Request::One {
            id: Arc::from(id),
            action,
            is_confirmed: false,
        }
    }
}

/// Transactional id, producer id and state.
pub type ListedId = (Arc<str>, i64, State);

/// A successful action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Who the producer is from now on.
    pub producer: ProducerEpoch,
    pub stamp: Stamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Granted(Grant),
    Rejected(ErrorCode),
    Described(Box<Record>),
    /// With a cursor if another page may follow.
    Listed(Vec<ListedId>, Option<ListCursor>),
    Verdict(Verdict),
}

impl Response {
    /// # Errors
    /// The code of a rejection.
    pub fn grant(&self) -> Result<Grant, ErrorCode> {
        match self {
            Response::Granted(grant) => Ok(*grant),
            Response::Rejected(code) => Err(*code),
            Response::Described(_) | Response::Listed(..) | Response::Verdict(_) => {
                unreachable!("a description grants nothing")
            }
        }
    }
}
