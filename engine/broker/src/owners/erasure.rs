//! Finds and removes this node's copies of erased records, for `topic erase` and `tier purge`.
//!
//! A request takes one step and reports what is left. The node keeps nothing between requests, so the
//! client repeats its request until nothing is left, whatever has restarted or moved meanwhile.
//!
//! 1. Every core inspects its replicas and its journal (`replicas`).
//! 2. The directory thread lists the files, and removes those that were set aside (`files`).
//!
//! Files leave a log before they leave the disk, so this order misses none.

mod files;
mod replicas;

use std::sync::Arc;

use highwater_base::disk::{BootDisk, DiskError};
use highwater_base::{CoreId, ErrorCode, TopicId};
use highwater_meta::image::tiers::Retired;
use highwater_wire::erase_copies::{self, EraseCopiesResponse, PurgedTopic};
use highwater_wire::{ApiKey, Array};
use serde_json::json;

use crate::base::erasure::{COPIES_MAX, ErasureMail, Findings, FoundCopy, Order, Place, Subject};
use crate::base::message::Message;
use crate::base::quarantine::{DIRECTORY, DeleteRetention, Entry, Reason};
use crate::base::request::Request;
use crate::base::slab::{Key, Slab};
use crate::core::audit::Author;
use crate::core::{Core, Encoded};
use crate::parts::context::Context;

/// The requests that one core serves at once.
const REQUESTS_MAX: usize = 4;

#[derive(Debug)]
struct Pending {
    request: Request,
    author: Option<Author>,
    order: Arc<Order>,
    awaited_cores: usize,
    findings: Findings,
}

/// The EraseCopies requests of this core's clients.
#[derive(Debug, Default)]
pub(crate) struct Erasures(Slab<Pending>);

impl Erasures {
    /// Serves a request that has passed its checks.
    pub fn begin(&mut self, cx: &mut Context<'_>, request: Request, order: Order) {
        if self.0.len() >= REQUESTS_MAX {
            let message = "too many erasures are under way on this node; try again";
            return reject(cx, &request, ErrorCode::RequestTimedOut, message);
        }

        let order = Arc::new(order);
        let ticket = self.0.insert(Pending {
            request,
            author: Author::of_change(cx.core.access(&request)),
            order: Arc::clone(&order),
            awaited_cores: cx.core.cores,
            findings: Findings::default(),
        });
        for core in 0..cx.core.cores {
            let mail = ErasureMail::Inspect(ticket.to_ticket(), Arc::clone(&order));
            send(cx, CoreId(core as u16), mail);
        }
    }

    pub fn receive(&mut self, cx: &mut Context<'_>, from: CoreId, mail: ErasureMail) {
        match mail {
            ErasureMail::Inspect(ticket, order) => {
                let findings = replicas::inspect(cx, &order);
                send(cx, from, ErasureMail::Inspected(ticket, findings));
            }
            ErasureMail::Inspected(ticket, findings) => {
                let pending = self.add(ticket, findings);
                pending.awaited_cores -= 1;
                if pending.awaited_cores == 0 {
                    search_files(cx, ticket, pending);
                }
            }
            ErasureMail::WipeJournal => cx.core.store.wipe_journal(),
            ErasureMail::Searched(ticket, findings) => {
                self.add(ticket, findings);
                let pending = self.0.remove(Key::from_ticket(ticket));
                respond(cx, pending.expect("it was found just now"));
            }
        }
    }

    fn add(&mut self, ticket: u64, mut findings: Findings) -> &mut Pending {
        let pending = self.0.get_mut(Key::from_ticket(ticket));
        let pending = pending.expect("a request waits for its findings");
        pending.findings.copies.append(&mut findings.copies);
        pending.findings.in_use.append(&mut findings.in_use);
        pending.findings.is_in_transit |= findings.is_in_transit;
        pending
            .findings
            .deleted_topics
            .append(&mut findings.deleted_topics);
        pending
    }
}

fn send(cx: &mut Context<'_>, to: CoreId, mail: ErasureMail) {
    cx.out.mail(to, Message::Erasure(Box::new(mail)));
}

fn search_files(cx: &mut Context<'_>, ticket: u64, pending: &mut Pending) {
    let Some(runner) = &cx.core.node.directory else {
        let findings = Findings {
            copies: vec![FoundCopy::new(
                Place::Replica,
                None,
                "this node cannot list its files",
            )],
            ..Findings::default()
        };
        return send(cx, cx.core.id, ErasureMail::Searched(ticket, findings));
    };

    let order = Arc::clone(&pending.order);
    let may_remove = order.executes && !pending.findings.is_in_transit;
    let in_use = std::mem::take(&mut pending.findings.in_use);
    let search = move |disk: &mut dyn BootDisk| {
        ErasureMail::Searched(ticket, files::search(disk, &order, in_use, may_remove))
    };
    runner.run(cx.core.id, Box::new(search));
}

fn respond(cx: &mut Context<'_>, pending: Pending) {
    let Pending {
        request,
        author,
        order,
        mut findings,
        ..
    } = pending;
    for copy in findings.copies.iter().filter(|copy| copy.is_removed) {
        tracing::info!(path = %copy.detail, bytes = copy.bytes, "erased a copy that was set aside");
        if let Some(author) = &author {
            let object = json!({"removed": copy.detail, "bytes": copy.bytes});
            author.record_change(cx.core, ApiKey::EraseCopies, &object, "NONE");
        }
    }

    let tiers = &cx.core.image.tiers;
    let mut response = EraseCopiesResponse {
        since_ns: order.journal_since_ns.map_or(-1, |ns| ns as i64),
        ..Default::default()
    };
    match &order.subject {
        Subject::Topic { id, .. } => {
            response.uses_bucket =
                tiers.live.contains_key(id) || retired_objects(cx.core, *id).next().is_some();
            response.purged_ms = tiers.archive.orders(*id).purged_ms;
        }
        Subject::Deleted(ids) => {
            findings.deleted_topics.extend(ids);
            let mut retired = cx.core.image.retired_of_deleted();
            if order.executes && retired.any(|it| !it.is_due(cx.now.wall_ms)) {
                let detail = "the purge has not reached all deleted topics";
                let copy = FoundCopy::new(Place::Bucket, None, detail);
                findings.copies.push(copy);
            }
        }
    }

    // The client asks for confirmation by the copies that were set aside, so those come first. It does not
    // wait for shared files, so those come last.
    findings.copies.sort_by_key(|copy| {
        (
            !copy.may_be_last,
            copy.place != Place::SetAside,
            copy.place == Place::SharedFile,
        )
    });
    findings.copies.truncate(COPIES_MAX);
    let deleted_topics = findings.deleted_topics.into_iter();
    let deleted_topics: Vec<_> = deleted_topics
        .map(|topic_id| PurgedTopic { topic_id })
        .collect();
    response.deleted_topics = Array::from(&deleted_topics);
    cx.core.respond(&request, cx.out, |_, bytes| {
        encode(response, &findings.copies, request.version, bytes)
    });
}

/// What the bucket has of a topic from before its tiered storage was turned off.
pub(crate) fn retired_objects(core: &Core, topic: TopicId) -> impl Iterator<Item = &Retired> {
    let own = core
        .image
        .tiers
        .retired
        .range((topic, 0)..=(topic, u32::MAX));
    own.map(|(_, retired)| retired)
}

pub(crate) fn encode(
    response: EraseCopiesResponse<'_>,
    copies: &[FoundCopy],
    version: i16,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let rows = copies.iter().map(|copy| erase_copies::FoundCopy {
        place: copy.place.name(),
        partition_index: copy.partition.map_or(-1, |index| index as i32),
        detail: &copy.detail,
        bytes: copy.bytes as i64,
        may_be_last: copy.may_be_last,
        is_removed: copy.is_removed,
        compact_below: copy.compact_below.0,
    });
    let rows: Vec<_> = rows.collect();
    let copies = Array::from(&rows);
    EraseCopiesResponse { copies, ..response }.encode(version, bytes)
}

pub(crate) fn reject(cx: &mut Context<'_>, request: &Request, code: ErrorCode, message: &str) {
    let response = EraseCopiesResponse {
        error_code: code.code(),
        error_message: Some(message),
        ..Default::default()
    };
    cx.core.respond(request, cx.out, |_, bytes| {
        response.encode(request.version, bytes)
    });
}

/// For a topic that was deleted while this node was away, so that no core applies its deletion.
pub(crate) fn wipe_journals(cx: &mut Context<'_>) {
    for core in 0..cx.core.cores {
        send(cx, CoreId(core as u16), ErasureMail::WipeJournal);
    }
}

/// A deletion wipes the journals. At startup, this repeats a wipe that a crash may have interrupted, or
/// that an earlier release has not made.
pub(crate) fn resume_wipe(core: &mut Core, boot: &dyn BootDisk) {
    let is_of_gone_topic = |name: &str| {
        Entry::parse(name).is_some_and(|it| matches!(it.reason, Reason::Deleted | Reason::Unknown))
    };
    let may_have_deleted = match boot.list(DIRECTORY) {
        Ok(entries) => entries.iter().any(|entry| is_of_gone_topic(&entry.name)),
        Err(error) => error != DiskError::NotFound,
    };
    let leaves_no_entries = !DeleteRetention::of(&core.image).keeps();
    if may_have_deleted || leaves_no_entries {
        core.store.wipe_journal();
    }
}
