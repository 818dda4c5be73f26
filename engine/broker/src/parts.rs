//! The parts that hold requests while they wait, and the context in which owners borrow them.

pub mod context;
pub mod coordinators;
pub mod fetch;
pub mod host;
pub mod long_responses;
pub mod produce;
pub mod query;
pub mod queues;
pub mod steering;
