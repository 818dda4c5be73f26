//! The one table from a request and its error to what the client does next.
//!
//! Only a fence and corrupt data are final for a reader or a member. Every other error is retried, and the
//! application is told if the cause is unlikely to pass by itself.

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;

use super::{ClientError, ErrorKind, needs_metadata};

/// The kinds of requests that differ in what an error means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// A single call for which the application waits, such as CreateTopics.
    Call,
    /// The same at the coordinator of a group or a transaction.
    CoordinatorCall,
    Produce,
    /// Fetch, ShareFetch, or the look-up of a position.
    Fetch,
    /// What a member sends to its coordinator: joins, heartbeats, commits and look-ups of offsets.
    Member,
}

/// What the client does after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Sends the request again after a backoff.
    Retry,
    /// The same, after it has asked which broker is the leader or the coordinator now.
    Relocate,
    /// Takes part in the rebalance that is under way.
    Rejoin,
    /// Gives up all partitions, because the group has gone on without the member.
    StartOver,
    /// Looks for a position that exists.
    Reposition,
    /// Counts the batch as stored, since the broker has it already.
    Done,
    /// Lets the other batches of the partition decide whether this one goes again.
    Resequence,
    /// Sends the records of a batch in smaller ones.
    Split,
    /// Tells the application. That ends a call or a record, but readers and members keep trying.
    Report,
    /// Ends the partition, the member or the transactional producer.
    Fail,
}

/// See the module.
pub(crate) fn action(request: Request, error: &ClientError) -> Action {
    use Request::{Call, CoordinatorCall, Fetch, Member, Produce};

    let Some(code) = error.code() else {
        return without_code(request, error);
    };
    match (request, code) {
        (
            _,
            ErrorCode::FencedInstanceId
            | ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerEpoch,
        ) => Action::Fail,

        // The topic that a call names is missing for good. For readers and writers the broker may lag.
        (Call | CoordinatorCall, ErrorCode::UnknownTopicOrPartition) => Action::Report,
        // A damaged log of offsets needs an operator.
        (CoordinatorCall, ErrorCode::KafkaStorageError) => Action::Report,

        (Produce, ErrorCode::DuplicateSequenceNumber) => Action::Done,
        (Produce, ErrorCode::OutOfOrderSequenceNumber) => Action::Resequence,
        (Produce, ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => Action::Split,
        // A leader that loses its office times out the batches that it has appended.
        (Produce, ErrorCode::RequestTimedOut) => Action::Relocate,

        (Fetch, ErrorCode::OffsetOutOfRange) => Action::Reposition,

        (Member, ErrorCode::UnstableOffsetCommit) if !mutant("U01") => Action::Retry,
        (Member, ErrorCode::RebalanceInProgress) => Action::Rejoin,
        // A coordinator that came back without the group responds to a commit with the last one.
        (
            Member,
            ErrorCode::FencedMemberEpoch
            | ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration
            | ErrorCode::GroupIdNotFound,
        ) => Action::StartOver,

        (_, ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) => Action::Relocate,
        (_, code) if needs_metadata(code) && request != Member => Action::Relocate,
        _ if error.kind() == ErrorKind::Retriable => Action::Retry,
        _ if mutant("U02") => Action::Fail,
        _ => Action::Report,
    }
}

/// For errors of the client itself, and for codes that it does not know.
fn without_code(request: Request, error: &ClientError) -> Action {
    match (request, error) {
        (_, ClientError::CorruptBatch { .. } | ClientError::Usage(_) | ClientError::Ended) => {
            Action::Fail
        }
        // The application does not wait for a broker that is down.
        (Request::Call, ClientError::Connect { .. } | ClientError::UnknownBroker { .. }) => {
            Action::Report
        }
        // The metadata may be older than the topic or the partition.
        (Request::Fetch, ClientError::UnknownTopic { .. }) => Action::Relocate,
        (Request::Fetch, ClientError::UnknownPartition { .. }) if mutant("U03") => Action::Fail,
        (Request::Fetch, ClientError::UnknownPartition { .. }) => Action::Relocate,
        _ if error.kind() == ErrorKind::Retriable => Action::Relocate,
        _ => Action::Report,
    }
}

impl Action {
    /// Whether the cause is likely to pass by itself.
    pub fn passes(self) -> bool {
        matches!(self, Action::Retry | Action::Relocate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_code(request: Request, code: i16) -> Action {
        let error = ClientError::from_code("t", code, None).expect("an error");
        action(request, &error)
    }

    #[test]
    fn only_a_fence_is_final() {
        let fences = [
            ErrorCode::InvalidProducerEpoch,
            ErrorCode::FencedInstanceId,
            ErrorCode::ProducerFenced,
        ];
        for request in [Request::Fetch, Request::Member] {
            let codes = (-1..200).filter(|code| *code != 0);
            let fail = codes.filter(|code| of_code(request, *code) == Action::Fail);
            assert_eq!(Vec::from_iter(fail), fences.map(ErrorCode::code));
        }
    }

    #[test]
    fn a_member_waits_for_a_pending_commit_and_a_call_does_not() {
        let code = ErrorCode::UnstableOffsetCommit.code();
        assert_eq!(of_code(Request::Member, code), Action::Retry);
        assert_eq!(of_code(Request::CoordinatorCall, code), Action::Report);
    }
}
