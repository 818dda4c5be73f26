//! What a party can make a node hold.

/// One column of an account: bytes, or a number of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Large requests that are being received.
    RequestBytes,
    /// Requests that wait, and responses that sockets have not taken, without their records.
    ResponseBytes,
    /// Buffers for decryption.
    TlsBytes,
    /// Unsent records that the tail cache has lent.
    CachedRecordBytes,
    /// Unsent records outside the tail cache: chunks of a bucket, and copies.
    RecordBytes,
    FetchSessions,
    FetchSessionPartitions,
    SubscribedPartitions,
    ShareSessions,
    Groups,
    GroupBytes,
    ProducerBytes,
    TransactionalIds,
    TransactionalIdBytes,
}

impl Resource {
    /// Every resource with its name in metrics and logs, in the order of the declaration.
    pub const ALL: [(Resource, &'static str); 14] = [
        (Resource::RequestBytes, "request_bytes"),
        (Resource::ResponseBytes, "response_bytes"),
        (Resource::TlsBytes, "tls_bytes"),
        (Resource::CachedRecordBytes, "cached_record_bytes"),
        (Resource::RecordBytes, "record_bytes"),
        (Resource::FetchSessions, "fetch_sessions"),
        (Resource::FetchSessionPartitions, "fetch_session_partitions"),
        (Resource::SubscribedPartitions, "subscribed_partitions"),
        (Resource::ShareSessions, "share_sessions"),
        (Resource::Groups, "groups"),
        (Resource::GroupBytes, "group_bytes"),
        (Resource::ProducerBytes, "producer_bytes"),
        (Resource::TransactionalIds, "transactional_ids"),
        (Resource::TransactionalIdBytes, "transactional_id_bytes"),
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        Resource::ALL[self as usize].1
    }

    /// Whether each core has its own limit. Charging such a resource touches no other core's cache lines.
    #[inline]
    #[must_use]
    pub fn is_per_core(self) -> bool {
        matches!(
            self,
            Resource::RequestBytes
                | Resource::ResponseBytes
                | Resource::TlsBytes
                | Resource::CachedRecordBytes
        )
    }
}
