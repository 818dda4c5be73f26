//! What the store has for its host: disk requests and events, in the order in which they came up.
//!
//! Every step puts them here, and each public call that takes lists for them hands over what there is. So
//! a file is attached before it is used, whichever call either belongs to.

use highwater_base::disk::{DiskError, DiskOperation, DiskRequest, DiskToken};

use crate::event::StoreEvent;
use crate::log::LogId;
use crate::store::Store;
use crate::tokens::{TokenKind, token};

/// EIO, for a write of which the kernel did less than was asked: what is on disk is unknown.
pub(crate) const SHORT_WRITE: DiskError = DiskError::Io(5);

/// Disk requests and events that were not handed over yet.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub requests: Vec<DiskRequest>,
    pub events: Vec<StoreEvent>,
    /// Requests under way that nobody waits for: sidecars, removals, moves.
    background_in_flight: u32,
}

impl Outbox {
    pub fn request(&mut self, token: DiskToken, operation: DiskOperation) {
        self.requests.push(DiskRequest { token, operation });
    }

    /// A request that only the clean stop waits for.
    pub fn request_in_background(&mut self, token: DiskToken, operation: DiskOperation) {
        self.background_in_flight += 1;
        self.request(token, operation);
    }

    /// One of those has ended.
    pub fn background_done(&mut self) {
        self.background_in_flight -= 1;
    }

    /// Whether none of them is under way.
    pub fn background_is_idle(&self) -> bool {
        self.background_in_flight == 0
    }

    /// Removes a file or directory that no log needs any more.
    pub fn remove(&mut self, path: String) {
        let token = token(TokenKind::Remove, u32::MAX);
        self.request_in_background(token, DiskOperation::Remove { path });
    }

    pub fn event(&mut self, event: StoreEvent) {
        self.events.push(event);
    }

    /// Hands over the requests. Events stay for the next call that takes them.
    pub fn hand_over_requests(&mut self, disk: &mut Vec<DiskRequest>) {
        disk.append(&mut self.requests);
    }

    /// Hands over everything.
    pub fn hand_over(&mut self, disk: &mut Vec<DiskRequest>, events: &mut Vec<StoreEvent>) {
        disk.append(&mut self.requests);
        events.append(&mut self.events);
    }
}

impl Store {
    /// Replaces a small file of the host, beside all logs. [`StoreEvent::FileWritten`] follows with the
    /// ticket.
    pub fn write_file(&mut self, path: String, bytes: Vec<u8>, ticket: u32) {
        let token = token(TokenKind::HostFile, ticket);
        let operation = DiskOperation::WriteWhole { path, bytes };
        self.outbox.request_in_background(token, operation);
    }

    /// Disk work of a log. Until it ends the log's directory stays, and a clean stop waits.
    pub(crate) fn request(&mut self, kind: TokenKind, log: LogId, operation: DiskOperation) {
        self.logs[log].operations += 1;
        self.outbox.request(token(kind, log.0), operation);
    }

    /// Disk work of a log that nobody waits for.
    pub(crate) fn request_in_background(&mut self, log: LogId, operation: DiskOperation) {
        let kind = match operation {
            DiskOperation::Remove { .. } => TokenKind::Remove,
            _ => TokenKind::Background,
        };
        self.request_beside(kind, log, operation);
    }

    /// The same, of a kind whose end has consequences.
    pub(crate) fn request_beside(&mut self, kind: TokenKind, log: LogId, operation: DiskOperation) {
        self.logs[log].operations += 1;
        let token = token(kind, log.0);
        self.outbox.request_in_background(token, operation);
    }
}
