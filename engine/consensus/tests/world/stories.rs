//! Plays the scenarios in `tests/stories` on real replicas, with the story as their controller.
//!
//! A line is a comment or a command of [`Story::perform`]. After each command, messages and writes proceed
//! until nothing is left. The indented lines below a command are its expected output. `show` prints a log
//! as `a b | c (d)`: the replica knows that `a` and `b` are committed, and has not synced `d`.

use std::collections::{BTreeMap, VecDeque};
use std::fs;

use highwater_base::prng::Prng;
use highwater_base::{Epoch, NodeId, Offset};
use highwater_consensus::{
    Assignment, Fenced, Incarnation, Log, Message, Notice, Output, Proposal, Quorum, Replica,
    choose_leader,
};

use crate::log::{DiskLog, Step};

/// Each command takes a second in all, which is longer than the protocol's delays.
const TICKS: u64 = 20;
const TICK_NS: u64 = 50_000_000;

struct Node {
    me: Incarnation,
    log: DiskLog,
    replica: Replica,
    is_isolated: bool,
    is_stalled: bool,
}

struct Story {
    now_ns: u64,
    nodes: BTreeMap<NodeId, Node>,
    assignment: Assignment,
    last_fence: Epoch,
    messages: VecDeque<(Incarnation, NodeId, Message)>,
    fenced: Vec<Fenced>,
    proposal: Option<Proposal>,
    printed: Vec<String>,
}

fn ids(words: &[&str]) -> Vec<NodeId> {
    Vec::from_iter(
        words
            .iter()
            .map(|word| NodeId(word.parse().expect("a node's id"))),
    )
}

impl Story {
    /// `voters N..`, the first command.
    fn new(voters: Vec<NodeId>) -> Story {
        let mut story = Story {
            now_ns: 0,
            nodes: BTreeMap::new(),
            assignment: Assignment::new(Epoch(0), None, Quorum::new(voters.clone(), 1)),
            last_fence: Epoch(0),
            messages: VecDeque::new(),
            fenced: Vec::new(),
            proposal: None,
            printed: Vec::new(),
        };
        story.assignment.target.min_insync = 1;
        voters.into_iter().for_each(|id| story.add(id));
        story
    }

    fn perform(&mut self, words: &[&str]) {
        match words {
            ["show"] => self.show(),
            // The controller fences these replicas, and chooses among their responses.
            ["elect", "among", nodes @ ..] => self.elect(&ids(nodes)),
            ["produce", values @ .., "on", id] => {
                let node = self.node(ids(&[id])[0]);
                let epoch = node.replica.leads().expect("a leader");
                for value in values {
                    node.log.append((epoch, value.as_bytes()[0].into()));
                }
            }
            ["reassign", "to", nodes @ ..] => {
                self.assignment.reassign(&ids(nodes));
                self.publish();
            }
            // The controller commits the leader's proposal.
            ["accept"] => {
                let proposal = self.proposal.take().expect("a proposal");
                assert_eq!(proposal.version, self.assignment.version);
                self.assignment.change_voters(&proposal.quorum);
                self.publish();
            }
            ["wait", seconds] => {
                // The last second passes below, as after every command.
                let seconds: u32 = seconds.parse().expect("a number of seconds");
                (1..seconds).for_each(|_| self.settle());
            }
            [verb, nodes @ ..] if !nodes.is_empty() => {
                ids(nodes)
                    .into_iter()
                    .for_each(|id| self.perform_on(verb, id));
            }
            _ => panic!("unknown command {words:?}"),
        }
        self.settle();
    }

    fn perform_on(&mut self, verb: &str, id: NodeId) {
        match verb {
            "add" => self.add(id),
            // An isolated node hears neither its peers nor the controller.
            "isolate" => self.isolate(id),
            "connect" => self.connect(id),
            // A stalled disk completes no write.
            "stall" | "resume" => self.node(id).is_stalled = verb == "stall",
            // The node loses power, and restarts in isolation. "wipe" also loses the whole log.
            "crash" | "wipe" => {
                self.isolate(id);
                let mut log = std::mem::take(&mut self.node(id).log);
                log.lose_unsynced();
                let is_complete = verb == "crash";
                self.start(
                    id,
                    if is_complete { log } else { DiskLog::default() },
                    is_complete,
                );
                self.node(id).replica.doubt_tail();
            }
            // Retention deletes the committed records.
            "expire" => {
                let log = &mut self.node(id).log;
                log.forget(log.committed);
            }
            _ => panic!("unknown command {verb:?}"),
        }
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("a node of the story")
    }

    fn add(&mut self, id: NodeId) {
        self.start(id, DiskLog::default(), true);
        self.connect(id);
    }

    fn start(&mut self, id: NodeId, log: DiskLog, is_complete: bool) {
        let me = Incarnation {
            node: id,
            registration: self.now_ns,
        };
        let replica = Replica::new(me, self.assignment.epoch, &log.view(), is_complete);
        let node = Node {
            me,
            log,
            replica,
            is_isolated: true,
            is_stalled: false,
        };
        self.nodes.insert(id, node);
    }

    fn connected(&self) -> Vec<Incarnation> {
        Vec::from_iter(
            self.nodes
                .values()
                .filter(|it| !it.is_isolated)
                .map(|it| it.me),
        )
    }

    fn isolate(&mut self, id: NodeId) {
        self.node(id).is_isolated = true;
        for peer in self.connected() {
            self.node(id).replica.peer_down(peer.node);
            self.node(peer.node).replica.peer_down(id);
        }
    }

    fn connect(&mut self, id: NodeId) {
        let peers = self.connected();
        self.node(id).is_isolated = false;
        self.publish();
        let me = self.node(id).me;
        let now_ns = self.now_ns;
        for (one, other) in peers.into_iter().flat_map(|peer| [(me, peer), (peer, me)]) {
            self.step(one.node, |replica, log, out| {
                replica.peer_up(now_ns, log, other, out)
            });
        }
    }

    fn publish(&mut self) {
        let assignment = self.assignment.clone();
        let now_ns = self.now_ns;
        for peer in self.connected() {
            self.step(peer.node, |replica, log, out| {
                replica.assign(now_ns, log, &assignment, out)
            });
        }
    }

    fn elect(&mut self, among: &[NodeId]) {
        self.last_fence.0 += 1;
        let epoch = self.last_fence;
        let version = self.assignment.version;
        self.fenced.clear();
        for id in among {
            assert!(!self.node(*id).is_isolated, "the fence cannot reach {id:?}");
            self.step(*id, |replica, log, out| {
                replica.fence(log, (epoch, version), out)
            });
        }
        let result = match choose_leader(&self.assignment.quorum, &self.fenced) {
            None => "no winner".to_owned(),
            Some(winner) if winner.is_in_doubt => "in doubt".to_owned(),
            Some(winner) => {
                self.assignment.elect(epoch, winner.leader);
                self.publish();
                format!("{} wins", winner.leader.node.0)
            }
        };
        self.printed.push(result);
    }

    /// Gives a replica one input, performs its outputs and checks its invariants.
    fn step<T>(
        &mut self,
        id: NodeId,
        input: impl FnOnce(&mut Replica, &Log<'_>, &mut Vec<Output>) -> T,
    ) -> T {
        let node = self.nodes.get_mut(&id).expect("a node of the story");
        let mut outputs = Vec::new();
        let result = input(&mut node.replica, &node.log.view(), &mut outputs);
        for output in outputs {
            match output {
                Output::BeginEpoch(epoch) => node.log.begin_epoch(epoch),
                Output::Truncate { to, upto_epoch } => {
                    self.printed
                        .push(format!("{} truncates to offset {to}", id.0));
                    node.log.steps.push_back(Step::Cut { to, upto_epoch });
                }
                Output::Reset { to } => {
                    self.printed.push(format!("{} resets to offset {to}", id.0));
                    node.log.steps.push_back(Step::Reset { to });
                }
                Output::Commit(upto) => node.log.committed = upto,
                Output::Send(to, message) => self.messages.push_back((node.me, to, message)),
                Output::Notice(Notice::Fenced(fenced)) => self.fenced.push(fenced),
                Output::Notice(Notice::Propose(new)) if self.proposal.as_ref() != Some(&new) => {
                    let voters = Vec::from_iter(new.quorum.voters().iter().map(|it| it.0));
                    self.printed.push(format!("{} proposes {voters:?}", id.0));
                    self.proposal = Some(new);
                }
                Output::Notice(conflict @ Notice::Conflict { .. }) => {
                    panic!("{id:?}: {conflict:?}")
                }
                Output::Notice(_) => {}
            }
        }
        node.replica.check_invariants(&node.log.view());
        result
    }

    fn settle(&mut self) {
        let mut prng = Prng::new(0);
        for _ in 0..TICKS {
            self.now_ns += TICK_NS;
            let now_ns = self.now_ns;
            for id in Vec::from_iter(self.nodes.keys().copied()) {
                self.step(id, |replica, log, out| replica.tick(now_ns, log, out));
                while !self.node(id).is_stalled
                    && let Some(done) = self.node(id).log.complete(&mut prng)
                {
                    self.step(id, |replica, log, out| done.report(replica, log, out));
                }
                while let Some((from, to, message)) = self.messages.pop_front() {
                    if !self.node(from.node).is_isolated && !self.node(to).is_isolated {
                        self.step(to, |replica, log, out| {
                            replica.receive(log, from, message, out)
                        });
                    }
                }
                for follower in Vec::from_iter(self.node(id).replica.followers()) {
                    while self.send_record(id, follower.node).is_some() {}
                }
            }
        }
    }

    fn send_record(&mut self, from: NodeId, to: NodeId) -> Option<()> {
        let now_ns = self.now_ns;
        let Node {
            me, log, replica, ..
        } = self.node(from);
        let base = replica.next_for(to)?;
        let entry = log.get(base)?;
        let leader = (*me, replica.leads()?);
        let committed = log.committed;
        replica.sent(now_ns, &log.view(), to, base.plus(1), 1);
        if self.step(to, |replica, log, out| {
            replica.offer(log, leader, base, committed, out)
        }) {
            self.node(to).log.append(entry);
            self.step(to, Replica::appended);
        }
        Some(())
    }

    fn show(&mut self) {
        for (id, Node { log, replica, .. }) in &self.nodes {
            let offsets = (log.start.0..).map(Offset);
            let mut records =
                Vec::from_iter(offsets.zip(&log.entries).map(|(offset, (_, value))| {
                    let letter = char::from(*value as u8);
                    if offset < log.durable {
                        letter.to_string()
                    } else {
                        format!("({letter})")
                    }
                }));
            records.insert((log.committed.0 - log.start.0) as usize, "|".to_owned());
            let role = if replica.leads().is_some() {
                " leads"
            } else {
                ""
            };
            self.printed
                .push(format!("{}{role}: {}", id.0, records.join(" ")));
        }
    }
}

fn play(name: &str, text: &str) {
    let is_played = |(_, line): &(u32, &str)| !line.is_empty() && !line.starts_with('#');
    let mut lines = (1..).zip(text.lines()).filter(is_played).peekable();
    let voters = lines
        .next()
        .and_then(|(_, line)| line.strip_prefix("voters "));
    let mut story = Story::new(ids(&Vec::from_iter(
        voters.expect("the voters come first").split(' '),
    )));
    while let Some((number, command)) = lines.next() {
        story.perform(&Vec::from_iter(command.split(' ')));
        let indented = std::iter::from_fn(|| lines.next_if(|(_, line)| line.starts_with(' ')));
        let expected = Vec::from_iter(indented.map(|(_, line)| line.trim()));
        assert_eq!(
            std::mem::take(&mut story.printed),
            expected,
            "{name}:{number}: {command}"
        );
    }
}

#[test]
fn replicas_behave_as_the_stories_say() {
    let files = Vec::from_iter(fs::read_dir("tests/stories").expect("the stories"));
    assert!(!files.is_empty());
    for file in files {
        let path = file.expect("a story").path();
        println!("{}", path.display());
        play(
            &path.to_string_lossy(),
            &fs::read_to_string(&path).expect("text"),
        );
    }
}
