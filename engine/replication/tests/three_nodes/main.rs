//! The replicas of three nodes, and what a leader sends them.

#![allow(unsafe_code)]

mod allocations;
#[path = "../../../../net/reactor/src/allocations.rs"]
mod allocations_of_threads;
mod bases;
mod node;
mod reports;
mod throttles;

#[global_allocator]
static ALLOCATOR: allocations_of_threads::CountingAllocator =
    allocations_of_threads::CountingAllocator;
