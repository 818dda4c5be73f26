//! Reads and changes one book of a mirror's [ledger](highwater_meta::mirror::ledger).
//!
//! The requests go straight to the controller, because a node of release 0.4.0 cannot pass them on.

use std::collections::BTreeMap;

use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::Target;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::change::Changed;
use highwater_meta::mirror::ledger::{Book, Fingerprint};
use highwater_meta::mirror::{Description, PAGE_MAX, Step};

use crate::calls::Request;

/// The controller's response to a question about a ledger. `None` if its release has no ledgers.
pub(crate) async fn ask<R: Runtime>(
    local: &Client<R>,
    mirror: &str,
    step: Step,
) -> Result<Option<Description>, ClientError> {
    match local.call(Target::Controller, &Request(mirror, step)).await {
        Ok((Changed::Mirrors(found), _)) => Ok(Some(*found)),
        Ok(_) => Err(ClientError::Protocol {
            address: "the cluster".into(),
            reason: "its response is no ledger".into(),
        }),
        Err(error) if error.code() == Some(ErrorCode::InvalidRequest) => Ok(None),
        Err(error) => Err(error),
    }
}

/// One book as it was read, with this client's changes.
#[derive(Debug)]
pub(crate) struct Ledger {
    mirror: String,
    book: Book,
    entries: BTreeMap<Fingerprint, String>,
    unsaved: BTreeMap<Fingerprint, Option<String>>,
    /// False if the controller keeps no ledgers. The book is then empty, and is not saved.
    pub is_kept: bool,
}

impl Ledger {
    pub async fn load<R: Runtime>(
        local: &Client<R>,
        mirror: &str,
        book: Book,
    ) -> Result<Ledger, ClientError> {
        let mut ledger = Ledger {
            mirror: mirror.to_owned(),
            book,
            entries: BTreeMap::new(),
            unsaved: BTreeMap::new(),
            is_kept: true,
        };

        let mut next = Some(0);
        while let Some(first) = next {
            let Some(found) = ask(local, mirror, Step::Ledger(book, first)).await? else {
                ledger.entries.clear();
                ledger.is_kept = false;
                break;
            };
            ledger.entries.extend(found.ledger);
            next = found.next.and_then(|(_, page)| u8::try_from(page).ok());
            next = next.filter(|page| *page > first);
        }
        Ok(ledger)
    }

    pub fn get(&self, key: Fingerprint) -> Option<&str> {
        self.entries.get(&key).map(String::as_str)
    }

    pub fn values(&self) -> impl Iterator<Item = &str> {
        self.entries.values().map(String::as_str)
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// `None` removes the entry.
    pub fn set(&mut self, key: Fingerprint, value: Option<&str>) {
        if self.get(key) == value {
            return;
        }
        match value {
            Some(value) => self.entries.insert(key, value.to_owned()),
            None => self.entries.remove(&key),
        };
        self.unsaved.insert(key, value.map(String::from));
    }

    pub fn retain(&mut self, is_kept: impl Fn(&Fingerprint, &str) -> bool) {
        let removed = self
            .entries
            .extract_if(.., |key, value| !is_kept(key, value));
        self.unsaved.extend(removed.map(|(key, _)| (key, None)));
    }

    /// Stores the changes. After a failure, the controller may have any part of them.
    pub async fn save<R: Runtime>(&mut self, local: &Client<R>) -> Result<(), ClientError> {
        let changes: Vec<_> = std::mem::take(&mut self.unsaved).into_iter().collect();
        if !self.is_kept {
            return Ok(());
        }

        // The controller rewrites each page that a request touches, so one request touches at most 16.
        let neighbours = changes.chunk_by(|(one, _), (other, _)| one[0] >> 4 == other[0] >> 4);
        for part in neighbours.flat_map(|it| it.chunks(PAGE_MAX)) {
            let request = Request(&self.mirror, Step::Amend(self.book, part.to_vec()));
            local.call(Target::Controller, &request).await?;
        }
        Ok(())
    }
}
