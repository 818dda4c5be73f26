//! A core as a member of a cluster: its connections to other nodes, and on core 0 the node's votes and its
//! registration. `start`, `recovery` and `vote_file` prepare a member at startup.

pub mod copying;
pub(crate) mod discovery;
pub(crate) mod doubts;
mod founders;
pub mod start;
pub mod vote_file;
mod votes;

use std::collections::BTreeSet;

use highwater_base::disk::DiskError;
use highwater_base::{PartitionIndex, TopicId};
use highwater_consensus::QuorumState;
use highwater_membership::MemberState;
use highwater_ops::health::Exposure;
use highwater_port::{ConnectionId, Frame, FrameVerdict};
use highwater_security::authorizer::Mode;
use highwater_store::LogId;
use highwater_store::segment::partition_directory;

use self::copying::{COPY_TICKET, Copying};
use self::founders::FounderWait;
use self::start::ClusterStart;
use self::votes::VoteWriter;
use crate::base::shutdown::Stop;
use crate::core::Core;
use crate::parts::context::Context;

const REBUILD_TICKET: u32 = 2;

/// See the module. That of a standalone node is the default, and does nothing.
#[derive(Debug, Default)]
pub struct Member {
    /// Connections to other nodes.
    connections: BTreeSet<ConnectionId>,
    /// What core 0 reports once clients can connect. The node does not listen for them before.
    ready_line: Option<String>,
    founders: FounderWait,
    votes: VoteWriter,
    pub(crate) beacons: discovery::Beacons,
    copying: Option<Copying>,
    /// How many elections in doubt were logged.
    doubts_logged: u64,
}

impl Member {
    /// The member of core 0. With `is_copying`, the process only copies the metadata log.
    #[must_use]
    pub fn first(start: &ClusterStart, is_copying: bool) -> Member {
        Member {
            ready_line: Some(start.ready_line.clone()),
            votes: VoteWriter::of_run(start.starts),
            copying: is_copying.then(Copying::default),
            ..Member::default()
        }
    }

    /// Whether a connection leads to another node.
    pub(crate) fn has(&self, connection: ConnectionId) -> bool {
        self.connections.contains(&connection)
    }

    /// A connection to another node is open on this core.
    pub(crate) fn add(&mut self, connection: ConnectionId) {
        assert!(self.connections.insert(connection), "it is new");
    }

    /// A connection has closed. Returns whether it led to another node.
    pub(crate) fn remove(&mut self, connection: ConnectionId) -> bool {
        self.connections.remove(&connection)
    }

    /// Handles a frame from another node.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        connection: ConnectionId,
        frame: &Frame<'_>,
    ) -> FrameVerdict {
        let verdict = cx
            .replicate(|it, step| it.receive(step, connection, (frame.bytes(), frame.diverted())));
        if verdict == Some(FrameVerdict::Defer) {
            // The connection moves to another core.
            self.remove(connection);
        }
        verdict.unwrap_or(FrameVerdict::Pause)
    }

    /// Writes the elector's state.
    pub(crate) fn persist(&mut self, cx: &mut Context<'_>, state: QuorumState) {
        self.votes.write(&mut cx.core.store, state);
    }

    /// Has the next startup rebuild a replica, and restarts.
    pub(crate) fn rebuild(&mut self, cx: &mut Context<'_>, log: LogId) {
        let key = cx.core.store.key(log).expect("the log of an effect exists");
        let (topic, partition) = cx.core.name_of(log);
        tracing::error!(
            topic,
            partition,
            "a majority of the replicas has other committed records; this node restarts to copy them"
        );
        let path = marker_path(topic, key.topic_id, key.partition);
        cx.core.store.write_file(path, Vec::new(), REBUILD_TICKET);
    }

    /// A small file is durable, or could not be written.
    pub(crate) fn file_written(
        &mut self,
        cx: &mut Context<'_>,
        ticket: u32,
        result: Result<(), DiskError>,
    ) {
        match &mut self.copying {
            _ if ticket == REBUILD_TICKET => match result {
                // An operator's stop is not turned into a restart.
                Ok(()) if cx.core.stop == Stop::Serving => cx.out.start_again(),
                Ok(()) => {}
                Err(error) => tracing::error!(%error, "cannot mark a replica to be rebuilt"),
            },
            Some(copying) if ticket == COPY_TICKET => copying.written(cx, result),
            Some(_) | None => self.votes.written(cx, result),
        }
    }

    /// Whether core 0 does not listen for clients yet.
    pub(crate) fn is_starting(&self) -> bool {
        self.ready_line.is_some()
    }

    /// Acts on the state of the node's registration. Returns true when the node begins to serve clients.
    pub(crate) fn end_turn(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(state) = cx.core.control().map(|control| control.state()) else {
            return false;
        };
        if let Some(copying) = &mut self.copying {
            copying.end_turn(cx);
        }
        self.doubts_logged += doubts::log_elections(cx.core, self.doubts_logged);

        // A node asks to join once it has the current metadata, so this comes before it serves anyone.
        let is_about_to_serve = self.is_starting()
            && cx.core.control().is_some_and(|it| it.asks_to_join())
            && !self.founders.waits(cx.core, cx.now);
        if is_about_to_serve && let Some(why) = cx.core.image.joining_refusal(&cx.core.node.config)
        {
            cx.out
                .fatal(format!("highwater: this node cannot join: {why}"));
            return false;
        }

        match state {
            MemberState::Replaced => cx.out.fatal(
                "highwater: another process has joined the cluster as this node; exiting".into(),
            ),
            MemberState::Removed => cx.out.fatal(
                "highwater: this node was removed from its cluster; if it is restarted, it joins \
                 again"
                    .into(),
            ),
            MemberState::Refused(why) => {
                cx.out
                    .fatal(format!("highwater: the cluster rejected this node: {why}"));
            }
            MemberState::Joined(_)
                if self.ready_line.is_some()
                    && cx.core.image.security.mode == Mode::Enforce
                    && cx.core.node.config.peer_tls != "require" =>
            {
                cx.out.fatal(
                    "highwater: the cluster enforces ACLs, so peer_tls must be \"require\"".into(),
                );
            }
            MemberState::Joined(_) => {
                // The other cores were sent the registration earlier, so they join before a client comes.
                if let Some(line) = self.ready_line.take_if(|_| is_about_to_serve) {
                    cx.out.listen();
                    cx.out.report(line);
                    return true;
                }
            }
            MemberState::Joining => {}
        }
        false
    }
}

/// Where a member is less protected than its cluster. A standalone node has nothing to report.
pub(crate) fn exposure(core: &Core) -> Exposure {
    let (image, config) = (&core.image, &core.node.config);
    if core.control().is_none() {
        return Exposure::default();
    }
    Exposure {
        peer_port: image.exposes_peer_port(config),
        listeners: image.exposes_listeners(config),
        open_members: image.open_members(config),
        omitted_keys: image.omitted_protections(config),
    }
}

/// The file that asks the next startup to rebuild a replica. It moves away with the directory.
pub(crate) fn marker_path(topic: &str, id: TopicId, partition: PartitionIndex) -> String {
    format!("{}/rebuild", partition_directory(topic, id, partition))
}
