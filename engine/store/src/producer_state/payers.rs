//! The parties that pay for the producers of one table.
//!
//! Each party has one charge for the whole table. A producer only keeps a small [`Payment`], which says
//! whom to refund when the table forgets it.

use highwater_base::account::{Account, Charge, Resource};

/// What a party has paid for one producer. The default is nothing, as after a restart or on a follower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Payment {
    /// An index into [`Payers`].
    payer: u16,
    pub bytes: u16,
}

impl Payment {
    /// Also nothing, and the producer still needs admission: it is listed as one that has only markers.
    pub const OWED: Payment = Payment {
        payer: u16::MAX,
        bytes: 0,
    };

    pub fn is_made(self) -> bool {
        self.bytes > 0
    }
}

/// A charge keeps its index until it ends. The next party then takes its place.
#[derive(Debug, Default)]
pub(super) struct Payers(Vec<Option<Charge>>);

impl Payers {
    pub fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.0.iter().flatten().map(Charge::account)
    }

    pub fn account_of(&self, payment: Payment) -> Option<&Account> {
        let charge = self.0.get(usize::from(payment.payer))?.as_ref();
        charge.filter(|_| payment.is_made()).map(Charge::account)
    }

    pub fn charge(&mut self, account: &Account, bytes: u16) -> Payment {
        let index = self.index_for(account);
        let payer = u16::try_from(index).expect("a table has no more parties than producers");
        if index == self.0.len() {
            self.0.push(None);
        }

        self.0[index]
            .get_or_insert_with(|| account.charge(Resource::ProducerBytes, 0))
            .add(bytes.into());
        Payment { payer, bytes }
    }

    /// The index of the party's charge, or else the first free one.
    fn index_for(&self, account: &Account) -> usize {
        let is_own = |it: &Option<Charge>| it.as_ref().map(Charge::account) == Some(account);
        let own = self.0.iter().position(is_own);
        own.or_else(|| self.0.iter().position(Option::is_none))
            .unwrap_or(self.0.len())
    }

    pub fn refund(&mut self, payment: Payment) {
        if !payment.is_made() {
            return;
        }

        let place = &mut self.0[usize::from(payment.payer)];
        let charge = place.as_mut().expect("a charge includes its payments");
        charge.set(charge.amount() - usize::from(payment.bytes));
        // A charge would keep the party's account alive.
        place.take_if(|it| it.amount() == 0);
    }

    /// Frees what ended charges have left.
    pub fn shrink(&mut self) {
        while self.0.pop_if(|it| it.is_none()).is_some() {}
        if self.0.capacity() > 3 * self.0.len() {
            self.0.shrink_to_fit();
        }
    }
}
