//! Keeps the elector and the replica of the metadata log in agreement about who leads.

use highwater_base::{Epoch, Now};
use highwater_consensus::{Assignment, Ballot, Choice, Notice, Quorum};
use highwater_membership::{ElectionInDoubt, Record};
use highwater_store::Store;

use super::role::ControllerRole;
use super::{ControlPlane, position};
use crate::{ControlMessage, Effect, Outbox};

impl ControlPlane {
    /// Does what the elector has decided.
    pub(crate) fn choose(&mut self, now: Now, store: &mut Store, out: &mut Outbox) {
        let log = self.log;
        for choice in std::mem::take(&mut self.choices) {
            match choice {
                Choice::Send(node, ballot) => {
                    let ballot = ControlMessage::Ballot(ballot);
                    self.send(node, ballot, out);
                }
                Choice::Persist(state) => out.effects.push(Effect::Persist(state)),
                Choice::VotersAre(voters) => {
                    let quorum = Quorum::of_metadata(voters.nodes());
                    self.replicas
                        .change_metadata_voters(store, log, quorum, out);
                    out.effects.push(Effect::VotersAre(voters));
                }
                Choice::Promise(term) => {
                    self.replicas.promise(store, log, term, out);
                }
                Choice::ElectedInDoubt(epoch, absent) => {
                    let key = store.key(log).expect("the metadata log is never dropped");
                    let partition = (key.topic_id, key.partition);
                    self.doubts.add(
                        now.wall_ms,
                        ElectionInDoubt {
                            partition,
                            epoch,
                            absent,
                        },
                    );
                }
                Choice::Resign(_) => {
                    self.office = ControllerRole::None;
                    self.replicas.resign(store, log, out);
                }
                // The end of its log is still being cut off: somebody else leads, or this node later.
                Choice::Lead(_) if !self.replicas.can_lead(log) => {
                    self.elector.abort(now.monotonic_ns, &mut self.choices);
                    self.choose(now, store, out);
                }
                Choice::Lead(term) => self.lead(now, store, term, out),
            }
        }
    }

    fn lead(&mut self, now: Now, store: &mut Store, term: Epoch, out: &mut Outbox) {
        let quorum = Quorum::of_metadata(self.voters().nodes());
        let assignment = Assignment::new(term, Some(self.me), quorum);
        self.replicas.assign(now, store, self.log, &assignment, out);
        assert_eq!(self.replicas.leads(self.log), Some(term), "it was elected");
        self.office = ControllerRole::Elected {
            term,
            since_ns: now.monotonic_ns,
        };
        let node = self.me.node;
        out.effects
            .push(Effect::Write(Record::ControllerElected { node, term }));
        self.follow((term, node), out);
    }

    /// A replica that does not lead any more is no leader, whatever the elector thinks. Of what it has to
    /// say only that its leader contradicts it is for the host.
    pub(crate) fn handle_notices(&mut self, now: Now, store: &mut Store, out: &mut Outbox) {
        let (log, mut is_over, mut latest) = (self.log, false, Epoch(0));
        self.elector.set_tail_in_doubt(store.is_tail_in_doubt(log));
        out.effects.retain(|effect| {
            let notice = match effect {
                Effect::Replica(of, notice) if *of == log => notice,
                _ => return true,
            };
            is_over |= matches!(notice, Notice::Resigns(_) | Notice::Abandoned { .. });
            match notice {
                Notice::StartAt(offset) => self.start_at = Some(*offset),
                Notice::Abandoned { promised, .. } => latest = latest.max(*promised),
                _ => {}
            }
            matches!(notice, Notice::Conflict { .. })
        });
        if latest > self.elector.term() {
            // Somebody who votes no more has promised a later leader, and follows this one never.
            let (now_ns, late) = (now.monotonic_ns, Ballot::StaleTerm { term: latest });
            let (me, position) = (self.me.node, position(store, log));
            self.elector
                .receive(now_ns, me, late, position, &mut self.choices);
            self.choose(now, store, out);
        }
        if is_over && self.replicas.leads(log).is_none() {
            self.office = ControllerRole::None;
            self.elector.abort(now.monotonic_ns, &mut self.choices);
            self.choose(now, store, out);
        }
    }
}
