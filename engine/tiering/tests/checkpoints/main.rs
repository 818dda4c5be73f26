//! Checkpoints: how they are taken, and what a restore keeps by them.

mod heads;
mod rounds;
