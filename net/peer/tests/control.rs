//! What nodes say to each other about the cluster arrives as it was said, and nothing else is believed.

use highwater_base::crc::crc32c;
use highwater_base::prng::Prng;
use highwater_base::{
    ClusterId, CoreId, Digest, DiskId, Epoch, NodeId, Offset, PartitionIndex, Position, TopicId,
};
use highwater_consensus::{
    Ballot, Fenced, Incarnation, Partition, Proposal, Quorum, SetVersion, Voter, VoterSet,
};
use highwater_membership::{Fence, Order, Registration, Rejection, Report};
use highwater_peer::{Entry, Frame, FrameError, HEADER_BYTES, Hello, Lane, PROTOCOL, Stranger};

fn partition(prng: &mut Prng) -> Partition {
    let index = PartitionIndex(prng.below(1 << 20) as i32);
    (TopicId([prng.below(256) as u8; 16]), index)
}

fn epoch(prng: &mut Prng) -> Epoch {
    Epoch(prng.below(1 << 31) as u32)
}

fn position(prng: &mut Prng) -> Position {
    Position {
        epoch: epoch(prng),
        end: Offset(prng.below(1 << 60) as i64),
    }
}

fn incarnation(prng: &mut Prng) -> Incarnation {
    Incarnation {
        node: NodeId(prng.below(1 << 20) as i32),
        registration: prng.next_u64(),
    }
}

fn hello(node: i32, to: i32) -> Hello {
    Hello {
        cluster: ClusterId([3; 16]),
        node: NodeId(node),
        to: NodeId(to),
        disk: DiskId([node as u8; 16]),
        starts: 5,
        core: CoreId(1),
        to_core: CoreId(2),
        cores: 4,
        protocol: PROTOCOL,
        features: 0,
        credentials: vec![1, 2, 3],
        recorded_disks: vec![DiskId([to as u8; 16])],
        history: Some(highwater_peer::History {
            founders: vec![NodeId(node), NodeId(to)],
            disks: vec![(NodeId(to), DiskId([7; 16]))],
            is_member: true,
            waits_for: Some(NodeId(0)),
        }),
    }
}

fn report(prng: &mut Prng) -> Report {
    match prng.below(6) {
        0 => Report::Register(Registration {
            node: NodeId(prng.below(1 << 20) as i32),
            disk: DiskId([prng.below(256) as u8; 16]),
            starts: prng.next_u64(),
            cores: prng.below(1 << 16) as u16,
            rack: prng.chance(1, 2).then(|| "Köln-7".to_owned()),
            address: (prng.next_u64().to_le_bytes().map(u16::from), 9093).into(),
            client_address: ("köln.example".to_owned(), prng.below(1 << 16) as u16),
        }),
        1 => Report::Heartbeat {
            from: incarnation(prng),
            sent_at_ns: prng.next_u64(),
            is_healthy: prng.chance(1, 2),
            unreachable: (0..prng.below(4) as i32).map(NodeId).collect(),
        },
        2 => {
            let is_complete = prng.chance(2, 3);
            let has_corrupt_tail = is_complete && prng.chance(1, 2);
            let fenced = Fenced {
                epoch: epoch(prng),
                replica: incarnation(prng),
                position: position(prng),
                is_complete,
                has_corrupt_tail,
                is_tail_in_doubt: !is_complete || has_corrupt_tail || prng.chance(1, 2),
            };
            Report::Fenced(partition(prng), fenced)
        }
        3 => Report::Refused {
            partition: partition(prng),
            epoch: epoch(prng),
            promised: epoch(prng),
        },
        4 => Report::Propose {
            partition: partition(prng),
            from: incarnation(prng),
            proposal: Proposal {
                epoch: epoch(prng),
                version: prng.below(3) as u32,
                quorum: Quorum::new((1..=5).map(NodeId).collect(), 3 + prng.below(3) as usize),
            },
        },
        _ => Report::Abandoned {
            partition: partition(prng),
            epoch: epoch(prng),
            promised: epoch(prng),
        },
    }
}

fn order(prng: &mut Prng) -> Order {
    match prng.below(5) {
        0 => Order::Heard {
            sent_at_ns: prng.next_u64(),
            upto: position(prng).end,
        },
        1 => Order::Refuse(Rejection::Outdated),
        2 => Order::Refuse(Rejection::Taken),
        3 => Order::Refuse(Rejection::Removed),
        _ => {
            let version = prng.below(3) as u32;
            let fences = (0..=prng.below(20)).map(|_| Fence {
                partition: partition(prng),
                epoch: epoch(prng),
                version,
            });
            Order::Fence(fences.collect())
        }
    }
}

fn digest(prng: &mut Prng) -> Digest {
    Digest {
        from: position(prng).end,
        to: position(prng).end,
        checksum: prng.next_u64() as u32,
    }
}

fn set_version(prng: &mut Prng) -> SetVersion {
    SetVersion {
        term: epoch(prng),
        number: prng.below(9) as u32,
    }
}

fn voters(prng: &mut Prng) -> VoterSet {
    let version = set_version(prng);
    let voter = |node: i32| Voter {
        node: NodeId(node),
        disk: (node % 2 == 0).then_some(DiskId([1 + node as u8; 16])),
        address: ([10, 0, 0, node as u8], 9093).into(),
    };
    let voters = (0..=prng.below(4) as i32).map(voter).collect();
    VoterSet { version, voters }
}

fn ballot(prng: &mut Prng) -> Ballot {
    let (term, position, sent_at_ns) = (epoch(prng), position(prng), prng.next_u64());
    let voters = set_version(prng);
    let in_doubt = prng.chance(1, 2);
    match prng.below(8) {
        0 => Ballot::RequestPreVote {
            term,
            position,
            voters,
        },
        1 => Ballot::PreVoted { term, in_doubt },
        2 => Ballot::RequestVote {
            term,
            position,
            voters,
        },
        3 => Ballot::Voted { term, in_doubt },
        4 => Ballot::Heartbeat { term, sent_at_ns },
        5 => Ballot::HeartbeatAck {
            term,
            sent_at_ns,
            voters,
        },
        6 => Ballot::Abstains { term },
        _ => Ballot::StaleTerm { term },
    }
}

/// A frame with some entries, and what they are.
fn frame(prng: &mut Prng) -> (Vec<u8>, Vec<Entry<'static>>) {
    let (mut frame, mut all) = (Frame::default(), Vec::new());
    for _ in 0..=prng.below(5) {
        let (ticket, body) = (prng.next_u64(), &b"{\"any\":1}"[..prng.below(10) as usize]);
        let from = Offset(prng.below(1 << 40) as i64);
        let entry = match prng.below(15) {
            0 => Entry::Hello(hello(prng.below(99) as i32, 7)),
            1 => Entry::Report(report(prng)),
            2 => Entry::Order(order(prng)),
            3 => Entry::Request { ticket, body },
            4 => Entry::Reply { ticket, body },
            5 => Entry::InSync(ticket % 2 == 0),
            6 => Entry::Ask(ticket),
            7 => Entry::Answer(ticket),
            8 => Entry::Voters(voters(prng)),
            9 => Entry::Missing {
                partition: partition(prng),
                from,
            },
            10 => Entry::Found {
                partition: partition(prng),
                from,
                batches: prng.chance(1, 2).then_some(&[]),
            },
            11 => Entry::Digest(partition(prng), digest(prng)),
            12 => Entry::Detached(ticket % 2 == 0),
            13 => {
                let [behind, arrived] = [(); 2].map(|()| {
                    let mut list = Vec::from_iter((0..prng.below(3)).map(|_| partition(prng)));
                    list.sort_unstable();
                    list
                });
                Entry::SyncState(highwater_membership::SyncState { behind, arrived })
            }
            _ => Entry::Ballot(ballot(prng)),
        };
        match &entry {
            Entry::Hello(hello) => frame.hello(hello),
            Entry::Report(report) => frame.report(report),
            Entry::Order(order) => frame.order(order),
            Entry::Ballot(ballot) => frame.ballot(*ballot),
            Entry::Voters(voters) => frame.voters(voters),
            Entry::Request { ticket, body } => frame.request(*ticket, body),
            Entry::Reply { ticket, body } => frame.reply(*ticket, body),
            Entry::Digest(partition, digest) => frame.digest(*partition, *digest),
            Entry::InSync(is_in_sync) => frame.in_sync(*is_in_sync),
            Entry::SyncState(state) => frame.sync_state(state),
            Entry::Detached(is_detached) => frame.detached(*is_detached),
            Entry::Ask(question) => frame.ask(*question),
            Entry::Answer(question) => frame.answer(*question),
            Entry::Missing { partition, from } => frame.missing(*partition, *from),
            Entry::Found {
                partition,
                from,
                batches,
            } => frame.found(*partition, *from, batches.map(<[u8]>::len)),
            other => panic!("{other:?} belongs to a lane"),
        }
        all.push(entry);
    }
    let mut bytes = Vec::new();
    frame.finish(&mut bytes);
    (bytes, all)
}

#[test]
fn what_is_said_about_the_cluster_arrives() {
    let (mut prng, mut lane) = (Prng::new(1), Lane::default());
    for _ in 0..3_000 {
        let (bytes, all) = frame(&mut prng);
        let mut entries = lane.decode(&bytes[4..]).expect("it is whole");
        for said in all {
            assert_eq!(entries.take_next(), Ok(Some(said)));
        }
        assert_eq!(entries.take_next(), Ok(None));
    }
}

/// Whoever connects may send anything, with the right CRC too.
#[test]
fn whatever_is_said_about_the_cluster_is_refused_or_understood() {
    let (mut prng, mut refused, mut understood) = (Prng::new(2), 0, 0);
    for _ in 0..30_000 {
        let (mut bytes, _) = frame(&mut prng);
        let length = (bytes.len() - HEADER_BYTES) as u64;
        for _ in 0..=prng.below(3) {
            let at = HEADER_BYTES + prng.below(length) as usize;
            bytes[at] = prng.below(256) as u8;
        }
        let crc = crc32c(&bytes[HEADER_BYTES..]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        let mut lane = Lane::default();
        let mut entries = lane.decode(&bytes[4..]).expect("its CRC is right");
        let end = loop {
            match entries.take_next() {
                Ok(Some(_)) => {}
                end => break end,
            }
        };
        match end {
            Err(FrameError::Crc { .. }) => panic!("{end:?}"),
            Err(_) => refused += 1,
            Ok(_) => understood += 1,
        }
    }
    assert!(refused > 100 && understood > 100, "{refused} {understood}");
}

#[test]
fn nodes_that_do_not_belong_together_know_why() {
    let (one, two) = (hello(1, 2), hello(2, 1));
    assert_eq!(one.agree(&two), Ok(PROTOCOL.1));
    let newer = Hello {
        protocol: (PROTOCOL.0, PROTOCOL.1 + 3),
        ..two.clone()
    };
    assert_eq!(one.agree(&newer), Ok(PROTOCOL.1));
    let strange = |stranger: Result<u16, Stranger>| stranger.expect_err("strangers").to_string();
    let much_newer = Hello {
        protocol: (PROTOCOL.1 + 1, PROTOCOL.1 + 3),
        ..two.clone()
    };
    assert!(strange(one.agree(&much_newer)).contains("Start this node with the release of node 2"));
    let elsewhere = Hello {
        cluster: ClusterId([4; 16]),
        ..two.clone()
    };
    assert!(strange(one.agree(&elsewhere)).contains("belongs to cluster"));
    assert!(strange(one.agree(&hello(2, 9))).contains("expects node 9"));
    assert!(strange(one.agree(&hello(3, 1))).contains("node"));
}
