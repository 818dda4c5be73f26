//! Who keeps the metadata log, as its leader tells it.

use highwater_base::{NodeId, Now, Offset};
use highwater_membership::Node;
use highwater_meta::change::{MetadataQuorum, QuorumMember};

use crate::shard::Shard;

impl Shard {
    /// On core 0 of the node that decides on changes. One that is alone keeps its log itself.
    pub(crate) fn metadata_quorum(&mut self, now: Now) -> MetadataQuorum {
        let log = self.leader().log_id();
        let (me, store) = (self.core.node.config.node_id, &self.core.store);
        let log_end = store.log_end(log);
        let control = self.member.as_ref().and_then(|it| it.replicator.control());
        let members = match control {
            None => vec![QuorumMember {
                node: me,
                disk: [0; 16],
                votes: true,
                log_end: log_end.0,
                address: None,
            }],
            Some(control) => {
                let (voters, mut ends) = (control.voters(), control.follower_ends());
                ends.push((NodeId(me), Some(log_end)));
                let member = |node: &Node| {
                    let (id, known) = (node.incarnation.node, &node.registration);
                    let end = ends.iter().find(|end| end.0 == id);
                    QuorumMember {
                        node: id.0,
                        disk: known.disk.0,
                        votes: voters.voter(id).is_some(),
                        log_end: end.and_then(|end| end.1).unwrap_or(Offset(-1)).0,
                        address: Some((known.address.ip().to_string(), known.address.port())),
                    }
                };
                self.core.image.cluster.nodes().map(member).collect()
            }
        };
        MetadataQuorum {
            leader: me,
            epoch: store.epoch(log).as_leader_epoch(),
            high_watermark: store.committed_end(log).0,
            log_end: log_end.0,
            at_ms: now.wall_ms,
            members,
            elections_in_doubt: self.recent_elections_in_doubt(now),
        }
    }
}
