//! The integration tests are one program, so that `support` is compiled and linked once.

#[path = "../support/mod.rs"]
mod support;

mod behind_damage;
mod bulk_reads;
mod churn;
mod compare;
mod crashes;
mod damage;
mod faults;
mod generations;
mod holes;
mod in_place;
mod inspect;
mod inspect_notes;
mod interrupted;
mod journal;
mod journal_beginnings;
mod journal_files;
mod journal_wiping;
mod ledger;
mod lending;
mod log;
mod preallocation;
mod producer_charges;
mod producer_memory;
mod read_cache;
mod reads;
mod recovery;
mod reload;
mod repair;
mod replica;
mod retention;
mod running_rot;
mod runs;
mod scrub;
mod segments;
mod starts;
mod streaming;
mod tail_in_doubt;
mod taken_names;
mod truncation;
