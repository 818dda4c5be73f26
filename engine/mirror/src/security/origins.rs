//! Remembers where each right in this cluster comes from.
//!
//! | origin | the right | once the source lacks it |
//! |---|---|---|
//! | none | was made here, and the source has not had it | it stays |
//! | `Copied` | was made by the mirror | the mirror removes it |
//! | `Revoked` | is a copy that a switched application may need | the same, if it opens a copied topic |
//! | `Shared` | was made here, and the source has had it too | it stays; a permission is a fault |
//! | `Doubtful` | may be either | the same |
//!
//! A mirror *inherits* the rights that it finds if it is of release 0.4.0, if it is a way back, or if
//! another cluster has taken the place of its source. The rights that it would copy then count as copied if
//! the source has them, and as doubtful otherwise. So it removes nothing in that round.

use std::collections::BTreeSet;

use highwater_base::mutants::mutant;
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::mirror::ledger::{Book, Fingerprint, HEADER, NEW, TAKEOVER, fingerprint};
use highwater_security::acl::Acl;
use highwater_security::groups::Membership;
use highwater_security::quota::Entity;
use serde_json::json;

use crate::ledger::Ledger;

/// Something that a mirror copies or compares with `--acls` or `--quotas`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Right<'a> {
    Acl(&'a Acl),
    Member(&'a Membership),
    User(&'a str),
    /// With its value, so that a quota which an operator has changed here is no copy any more.
    Quota(&'a Entity, &'a str, f64),
}

impl Right<'_> {
    /// The fingerprints are stored, so these texts must not change.
    fn key(self) -> Fingerprint {
        let parts = match self {
            Right::Acl(it) => json!(["acl", it.codes(), it.name, it.principal, it.host]),
            Right::Member(it) => json!(["member", it.role, it.member]),
            Right::User(name) => json!(["user", name]),
            Right::Quota(entity, key, value) => json!(["quota", entity, key, value.to_bits()]),
        };
        fingerprint(&parts.to_string())
    }
}

/// Where a right comes from; the module has the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Copied,
    Revoked,
    Shared,
    Doubtful,
}

impl Origin {
    fn name(self) -> &'static str {
        match self {
            Origin::Copied => "copied",
            Origin::Revoked => "revoked",
            Origin::Shared => "shared",
            Origin::Doubtful => "doubtful",
        }
    }

    fn named(name: &str) -> Option<Origin> {
        let all = [
            Origin::Copied,
            Origin::Revoked,
            Origin::Shared,
            Origin::Doubtful,
        ];
        all.into_iter().find(|it| it.name() == name)
    }
}

/// What one round has found out about a right that this cluster has.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sighting {
    pub is_at_source: bool,
    /// The mirror would make exactly this right, or may have made it before the source revoked it.
    pub is_in_scope: bool,
}

fn next_origin(former: Option<Origin>, seen: Sighting, inherits: bool) -> Option<Origin> {
    let is_inherited = inherits && seen.is_in_scope;
    match (former, seen.is_at_source) {
        (Some(Origin::Copied | Origin::Revoked), true) => Some(Origin::Copied),
        (Some(Origin::Doubtful), true) if seen.is_in_scope => Some(Origin::Copied),
        (Some(Origin::Doubtful), true) => former,
        (_, true) if is_inherited => Some(Origin::Copied),
        (_, true) => Some(Origin::Shared),
        (Some(Origin::Copied | Origin::Revoked), false) if inherits => Some(Origin::Doubtful),
        (None, false) if is_inherited => Some(Origin::Doubtful),
        (_, false) => former,
    }
}

/// The origins of the rights of one [`Book`], during one round.
#[derive(Debug)]
pub(super) struct Origins {
    ledger: Ledger,
    /// Names the source and the last takeover, for which the book is complete after this round.
    header: String,
    inherits: bool,
    /// The rights that this round has seen or made here.
    present: BTreeSet<Fingerprint>,
}

impl Origins {
    /// `source` is the id of the cluster whose rights the round has listed.
    pub async fn load<R: Runtime>(
        local: &Client<R>,
        mirror: &str,
        book: Book,
        source: &str,
    ) -> Result<Origins, ClientError> {
        let ledger = Ledger::load(local, mirror, book).await?;
        let takeover = ledger.get(TAKEOVER);
        let header = format!(
            "{:032x}",
            u128::from_be_bytes(fingerprint(&json!([source, takeover]).to_string()))
        );
        let stored = ledger.get(HEADER);
        let is_complete = stored == Some(&header) || stored == Some(NEW) && takeover.is_none();
        Ok(Origins {
            inherits: ledger.is_kept && !is_complete,
            ledger,
            header,
            present: BTreeSet::new(),
        })
    }

    pub fn is_kept(&self) -> bool {
        self.ledger.is_kept
    }

    pub fn of(&self, right: Right<'_>) -> Option<Origin> {
        self.ledger.get(right.key()).and_then(Origin::named)
    }

    /// Whether the mirror removes this right if the source lacks it.
    pub fn follows(&self, right: Right<'_>) -> bool {
        let is_copy = matches!(self.of(right), Some(Origin::Copied | Origin::Revoked));
        !self.inherits && (is_copy || mutant("I70"))
    }

    /// `None` makes the right this cluster's own.
    pub fn set(&mut self, right: Right<'_>, origin: Option<Origin>) {
        let key = right.key();
        self.present.insert(key);
        self.ledger.set(key, origin.map(Origin::name));
    }

    /// Updates the origin of a right that this cluster has, and returns it.
    pub fn observe(&mut self, right: Right<'_>, seen: Sighting) -> Option<Origin> {
        let origin = next_origin(self.of(right), seen, self.inherits);
        self.set(right, origin);
        origin
    }

    /// Stores that the mirror is about to make these rights. A right that was made first would pass for
    /// this cluster's own after a crash.
    pub async fn claim<'a, R: Runtime>(
        &mut self,
        local: &Client<R>,
        rights: impl IntoIterator<Item = Right<'a>>,
    ) -> Result<(), ClientError> {
        for right in rights {
            self.set(right, Some(Origin::Copied));
        }
        self.ledger.save(local).await
    }

    /// Ends a round that has observed every right. It forgets the others, because a right that an operator
    /// makes here later is no copy.
    pub async fn finish<R: Runtime>(mut self, local: &Client<R>) -> Result<(), ClientError> {
        let present = &self.present;
        self.ledger
            .retain(|key, _| present.contains(key) || [HEADER, TAKEOVER].contains(key));
        self.ledger.save(local).await?;

        // The header comes last, so that an interrupted inheritance is repeated.
        self.ledger.set(HEADER, Some(&self.header));
        self.ledger.save(local).await
    }
}

/// Makes the rights that the source lacks, and that the mirror does not remove, this cluster's own. The
/// next round marks those that the source still has as shared again.
pub async fn keep_rights<R: Runtime>(local: &Client<R>, mirror: &str) -> Result<(), ClientError> {
    let mut ledger = Ledger::load(local, mirror, Book::Acls).await?;
    ledger.retain(|_, value| {
        !matches!(
            Origin::named(value),
            Some(Origin::Revoked | Origin::Shared | Origin::Doubtful)
        )
    });
    ledger.save(local).await
}

#[cfg(test)]
mod tests {
    use super::Origin::{Copied, Doubtful, Shared};
    use super::*;

    fn next(former: Option<Origin>, is_at_source: bool, inherits: bool) -> Option<Origin> {
        next_origin(
            former,
            Sighting {
                is_at_source,
                is_in_scope: true,
            },
            inherits,
        )
    }

    #[test]
    fn a_right_that_was_made_here_never_becomes_a_copy() {
        assert_eq!(next(None, false, false), None);
        assert_eq!(next(None, true, false), Some(Shared));
        assert_eq!(next(Some(Shared), false, false), Some(Shared));
        assert_eq!(next(Some(Shared), true, false), Some(Shared));
    }

    #[test]
    fn an_inherited_right_is_a_copy_only_once_the_source_has_it() {
        assert_eq!(next(None, true, true), Some(Copied));
        assert_eq!(next(None, false, true), Some(Doubtful));
        assert_eq!(next(Some(Copied), false, true), Some(Doubtful));
        assert_eq!(next(Some(Doubtful), true, false), Some(Copied));
    }
}
