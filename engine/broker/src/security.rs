//! Who is on a connection, what they may do, and how fast. `highwater_security` has the rules.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod changes;
pub(crate) mod freshness;
pub(crate) mod login;
pub(crate) mod objects;
pub(crate) mod throttle;
