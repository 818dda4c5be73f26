//! The list of coordinators. Each gets every [`Event`] of its shard.

pub mod groups;
#[cfg(test)]
mod tally_tests;
pub mod transactions;

use std::any::Any;

use highwater_base::CoreId;
use highwater_base::time::earliest;
use highwater_meta::config::NodeConfig;

use crate::base::client_state::Limits;
use crate::parts::host::{Coordinator, Event, Host, HostContext};

/// A coordinator of the list.
pub trait Listed: Coordinator {
    fn host(all: &mut Coordinators) -> &mut Host<Self>;
}

macro_rules! coordinators {
    ($($(#[$only:meta])? $name:ident: $type:ty,)*) => {
        /// The hosts of one core.
        pub struct Coordinators {
            $($(#[$only])? pub $name: Host<$type>,)*
        }

        $($(#[$only])? impl Listed for $type {
            fn host(all: &mut Coordinators) -> &mut Host<Self> {
                &mut all.$name
            }
        })*

        impl Coordinators {
            pub fn new(config: &NodeConfig, limits: &Limits, seed: u64) -> Coordinators {
                Coordinators { $($(#[$only])? $name: Host::new(<$type>::create(config, limits, seed)),)* }
            }

            #[inline(always)]
            pub fn on(&mut self, cx: &mut HostContext<'_>, event: Event<'_>) {
                $($(#[$only])? self.$name.on(cx, event);)*
            }

            pub fn receive(&mut self, cx: &mut HostContext<'_>, from: CoreId, mail: Box<dyn Any + Send>) {
                $($(#[$only])? let mail = match mail.downcast() {
                    Ok(mail) => return self.$name.receive(cx, from, *mail),
                    Err(other) => other,
                };)*
                unreachable!("no host sends {mail:?}")
            }

            #[inline]
            pub fn deadline_ns(&self) -> Option<u64> {
                earliest([$($(#[$only])? self.$name.deadline_ns()),*])
            }

            /// The requests of this core's clients that wait for coordinators.
            pub fn gathers_open(&self) -> usize {
                [$($(#[$only])? self.$name.gathers_open()),*].iter().sum()
            }
        }
    };
}

coordinators! {
    groups: highwater_groups::Coordinator,
    transactions: highwater_transactions::Coordinator,
    #[cfg(test)]
    tallies: tally_tests::Tallies,
}
