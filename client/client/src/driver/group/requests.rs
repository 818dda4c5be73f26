//! The task that sends a member's requests, and passes their responses to its state machine.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::mutants::mutant;

use super::{IDLE_MS, LEAVE_TIMEOUT, Shared};
use crate::calls::{Call, ConsumerHeartbeat, LeaveGroup};
use crate::driver::Runtime;
use crate::error::ClientError;
use crate::group::{GroupCommand, GroupRequest};

pub(super) async fn run<R: Runtime>(shared: Rc<Shared<R>>) {
    while !shared.ended.get() {
        let seen = shared.work.seen();
        loop {
            let now = shared.client.now();
            let command = shared.membership.borrow_mut().poll_request(now);
            let Some(command) = command else { break };
            R::spawn(execute(Rc::clone(&shared), command));
        }
        let now = shared.client.now();
        if let Some((request, call)) = shared.membership.borrow_mut().poll_consumer_heartbeat(now) {
            R::spawn(heartbeat(Rc::clone(&shared), request, call));
        }
        let deadline_ns = shared.membership.borrow().next_deadline_ns(now);
        let idle = Duration::from_millis(IDLE_MS);
        let until = |at: u64| Duration::from_nanos(at.saturating_sub(now.monotonic_ns));
        let wait = deadline_ns.map_or(idle, |at| until(at).clamp(Duration::from_millis(1), idle));
        let changed = shared.work.changed_since(seen);
        let _ = R::timeout(wait, changed).await;
    }
}

async fn execute<R: Runtime>(shared: Rc<Shared<R>>, command: GroupCommand) {
    let GroupCommand { request, what } = command;
    let client = &shared.client;
    let join_ms = shared.membership.borrow().join_timeout_ms();
    match what {
        GroupRequest::FindCoordinator(call) => {
            let found = connect(&shared, &call).await;
            let mut membership = shared.membership.borrow_mut();
            membership.handle_coordinator(client.now(), request, found);
        }
        GroupRequest::Metadata { topics } => {
            let renewed = client.refresh(Some(topics)).await;
            let metadata = client.inner.metadata.borrow();
            let answer = renewed.map(|()| &*metadata);
            let mut membership = shared.membership.borrow_mut();
            membership.handle_metadata(client.now(), request, answer);
        }
        GroupRequest::Join(call) => {
            let answer = send(&shared, &call, join_ms).await;
            let mut membership = shared.membership.borrow_mut();
            membership.handle_join(client.now(), request, answer);
        }
        GroupRequest::Sync(call) => {
            let answer = send(&shared, &call, join_ms).await;
            let mut membership = shared.membership.borrow_mut();
            membership.handle_sync(client.now(), request, answer);
        }
        GroupRequest::Heartbeat(call) => {
            let answer = send_heartbeat(&shared, &call).await;
            let mut membership = shared.membership.borrow_mut();
            membership.handle_heartbeat(client.now(), request, answer);
        }
        GroupRequest::Leave(call) => leave(&shared, Some(call)).await,
    }
    shared.work.notify();
}

async fn send<R: Runtime, C: Call>(
    shared: &Shared<R>,
    call: &C,
    timeout_ms: u64,
) -> Result<C::Answer, ClientError> {
    let (link, timeout) = (shared.link()?, Duration::from_millis(timeout_ms));
    shared.client.call_within(&link, call, timeout).await
}

async fn send_heartbeat<R: Runtime, C: Call>(
    shared: &Shared<R>,
    call: &C,
) -> Result<C::Answer, ClientError> {
    let timeout_ms = match mutant("U21") {
        true => shared.settings.group.poll_interval_max_ms,
        false => shared.membership.borrow().heartbeat_timeout_ms(),
    };
    send(shared, call, timeout_ms).await
}

async fn connect<R: Runtime>(
    shared: &Rc<Shared<R>>,
    call: &crate::calls::FindCoordinator,
) -> Result<(), ClientError> {
    shared.see_topics().await?;
    let found = shared.client.ask_any(call).await?;
    let link = shared.client.open(&found.address()).await?;
    if shared.ended.get() {
        link.end();
    }
    let mut place = shared.coordinator.borrow_mut();
    if let Some(old) = place.replace(link) {
        old.end();
    }
    Ok(())
}

async fn heartbeat<R: Runtime>(shared: Rc<Shared<R>>, request: u64, call: ConsumerHeartbeat) {
    let client = &shared.client;
    let answer = send_heartbeat(&shared, &call).await;
    let known: BTreeSet<_> = client.with_metadata(|metadata| {
        call.topics
            .iter()
            .filter_map(|name| Some(metadata.topic(name)?.id))
            .collect()
    });
    if answer
        .iter()
        .flat_map(|it| &it.assignment)
        .flatten()
        .any(|(id, _)| !known.contains(id))
    {
        // After a failure the next heartbeat tries again.
        let _ = client.refresh(Some(call.topics)).await;
    }
    client.with_metadata(|metadata| {
        shared.membership.borrow_mut().handle_consumer_heartbeat(
            client.now(),
            request,
            answer,
            metadata,
        )
    });
    shared.work.notify();
}

/// Tells the coordinator that the member has left. Without a response the session timeout does.
pub(super) async fn leave<R: Runtime>(shared: &Shared<R>, classic: Option<LeaveGroup>) {
    let last = shared.membership.borrow().last_heartbeat();
    match (shared.link(), last, classic) {
        (Ok(link), Some(call), _) => {
            drop(shared.client.call_within(&link, &call, LEAVE_TIMEOUT).await)
        }
        (Ok(link), None, Some(call)) if link.is_idle() => {
            drop(shared.client.call_within(&link, &call, LEAVE_TIMEOUT).await)
        }
        // A broker reads nothing behind a JoinGroup or SyncGroup that it holds, which may take minutes.
        (Ok(link), None, Some(call)) => {
            let opening = R::timeout(LEAVE_TIMEOUT, shared.client.open(link.address()));
            if let Some(Ok(second)) = opening.await {
                let _ = shared
                    .client
                    .call_within(&second, &call, LEAVE_TIMEOUT)
                    .await;
                second.end();
            }
        }
        _ => {}
    }
}
