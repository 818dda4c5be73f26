//! The memory that one connection holds, and its charges to the connection's party.

use highwater_base::account::{Account, Charge, Resource};

use crate::outbox::SendPiece;

/// Charges are rounded down to this, so small requests and responses touch no shared counter.
pub const CHARGED_BYTES_MIN: usize = 4096;

/// Bytes of memory, by where they come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// See [`Resource::ResponseBytes`].
    pub own: usize,
    /// See [`Resource::CachedRecordBytes`].
    pub cached: usize,
    /// See [`Resource::RecordBytes`]. Such records carry their own charge.
    pub records: usize,
}

impl Footprint {
    #[inline]
    #[must_use]
    pub fn own(bytes: usize) -> Footprint {
        Footprint {
            own: bytes,
            ..Footprint::default()
        }
    }

    /// What a piece holds while it waits to be sent.
    #[inline]
    #[must_use]
    pub fn of(piece: &SendPiece) -> Footprint {
        let mut held = Footprint::own(size_of::<SendPiece>());
        match piece {
            SendPiece::Bytes(bytes) => held.own += bytes.capacity(),
            SendPiece::Shared(slice) if slice.is_charged() => held.records = slice.len(),
            SendPiece::Shared(slice) => held.cached = slice.len(),
            SendPiece::Memory(slice) => held.cached = slice.len(),
            SendPiece::File { .. } => {}
        }
        held
    }

    #[inline]
    #[must_use]
    pub fn plus(self, other: Footprint) -> Footprint {
        Footprint {
            own: self.own + other.own,
            cached: self.cached + other.cached,
            records: self.records + other.records,
        }
    }

    #[must_use]
    pub fn total(self) -> usize {
        self.own + self.cached + self.records
    }
}

/// What one connection holds in one place. Dropping it ends the charges.
#[derive(Debug)]
pub struct Bill {
    held: Footprint,
    own: Charge,
    cached: Charge,
}

impl Bill {
    #[must_use]
    pub fn new(account: &Account) -> Bill {
        Bill {
            held: Footprint::default(),
            own: account.charge(Resource::ResponseBytes, 0),
            cached: account.charge(Resource::CachedRecordBytes, 0),
        }
    }

    #[inline]
    #[must_use]
    pub fn account(&self) -> &Account {
        self.own.account()
    }

    /// The connection has logged in.
    pub fn move_to(&mut self, account: &Account) {
        self.own.move_to(account);
        self.cached.move_to(account);
    }

    #[inline]
    #[must_use]
    pub fn held(&self) -> Footprint {
        self.held
    }

    #[inline]
    pub fn add(&mut self, more: Footprint) {
        self.held = self.held.plus(more);
        self.update();
    }

    /// Takes back an [`Bill::add`].
    #[inline]
    pub fn remove(&mut self, less: Footprint) {
        self.held.own -= less.own;
        self.held.cached -= less.cached;
        self.held.records -= less.records;
        self.update();
    }

    #[inline]
    fn update(&mut self) {
        let rounded = |bytes: usize| bytes / CHARGED_BYTES_MIN * CHARGED_BYTES_MIN;
        self.own.set(rounded(self.held.own));
        self.cached.set(rounded(self.held.cached));
    }
}
