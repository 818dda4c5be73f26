//! A mirror's *ledger*: what the mirror has brought to this cluster, and what was here without it.
//!
//! Neither cluster's listings show who has made an ACL or a topic. So a mirror needs the ledger to follow a
//! removal at the source, and a rollback needs it to leave unrelated topics out.

use serde::{Deserialize, Serialize};

/// Identifies the subject of an entry within its [`Book`].
pub type Fingerprint = [u8; 16];

/// The key of the entry that says since when a book is complete. The books of release 0.4.0 lack it.
pub const HEADER: Fingerprint = [0; 16];
/// The header of a book that was begun together with its mirror, and has not been used yet.
pub const NEW: &str = "new";
/// The key of the entry that changes whenever the way back takes a topic over.
pub const TAKEOVER: Fingerprint = 1_u128.to_be_bytes();

/// One part of a ledger, which maps fingerprints to a line of text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Book {
    /// The origins of ACLs, members of roles and users.
    Acls,
    /// The origins of quotas.
    Quotas,
    /// The groups that have got offsets from the source, each with the keys of its copied settings.
    Groups,
    /// The ids of the topics that are older than the mirror. Only the controller writes it.
    Topics,
}

impl Book {
    pub const ALL: [Book; 4] = [Book::Acls, Book::Quotas, Book::Groups, Book::Topics];

    /// The name under which the book is stored.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Book::Acls => "acls",
            Book::Quotas => "quotas",
            Book::Groups => "groups",
            Book::Topics => "topics",
        }
    }
}

/// Where a topic that is no copy comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicOrigin {
    /// It existed when the mirror was created.
    Older,
    /// A client has created it since.
    Newer,
    /// It shows the records of a bucket, and takes none.
    Attached,
    /// The mirror is of release 0.4.0, or the topic was restored.
    #[serde(other)]
    Unknown,
}

/// The fingerprint of a text that describes a subject. A source cannot choose names that collide.
#[must_use]
pub fn fingerprint(text: &str) -> Fingerprint {
    let hash = highwater_security::Secret::default().derive(text.as_bytes());
    *hash.expose().first_chunk().expect("a hash has 32 bytes")
}
