//! When nodes on empty disks found a cluster, and when they must not.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use highwater_base::crc::crc32c;
use highwater_base::prng::Prng;
use highwater_gossip::discovery::{Admission, Applicant, Body, Message, Verdict};
use highwater_gossip::seeker::{Seeker, Start};

const FROM: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9093);

fn three(change: impl Fn(usize, &mut Start)) -> [Seeker; 3] {
    let seeds = Vec::from(["a", "b", "c"].map(|it| format!("{}:19093", it.repeat(253))));
    [0, 1, 2].map(|at| {
        let me = Applicant {
            disk: [at as u8; 16],
            address: seeds[at].clone(),
            node: None,
        };
        let mut start = Start {
            cluster_name: "n".repeat(64),
            cluster: None,
            seeds: seeds.clone(),
            me,
            new_cluster: [at as u8; 16],
        };
        change(at, &mut start);
        Seeker::new(start)
    })
}

fn founded(nodes: &mut [Seeker]) -> Vec<Admission> {
    for from in (0..nodes.len()).cycle().take(300) {
        let probe = nodes[from].next_round().0;
        for to in 0..nodes.len() {
            if let Some(response) = nodes[to].receive(FROM, &probe) {
                assert_eq!(nodes[from].receive(FROM, &response), None);
            }
        }
    }
    nodes
        .iter()
        .filter_map(Seeker::admission)
        .cloned()
        .collect()
}

fn encode(body: Body) -> Vec<u8> {
    Message {
        cluster_name: "n".repeat(64),
        body,
    }
    .encode()
}

#[test]
fn only_the_first_seed_founds_and_configured_ids_are_kept() {
    let all = founded(&mut three(|at, it| it.me.node = (at == 2).then_some(1)));
    assert_eq!(
        Vec::from_iter(all.iter().flat_map(|it| &it.voters).map(|it| it.node_id)),
        [2, 3, 1]
    );
}

#[test]
fn a_silent_seed_may_have_the_cluster() {
    let mut nodes = three(|_, _| {});
    assert_eq!(founded(&mut nodes[..2]), []);
    assert!(nodes[0].status().starts_with("no response from ccc"));
}

#[test]
fn a_member_that_any_seed_has_met_prevents_a_founding() {
    for at in 0..3 {
        let mut nodes = three(|_, _| {});
        nodes[at].receive(
            FROM,
            &encode(Body::Beacon {
                cluster: [9; 16],
                node: 4,
            }),
        );
        assert_eq!(founded(&mut nodes), []);
    }
}

#[test]
fn an_admission_for_an_earlier_process_is_ignored() {
    let verdict = Verdict::Admit(founded(&mut three(|_, _| {})).remove(0));
    let [mut node, ..] = three(|_, _| {});
    node.receive(FROM, &encode(Body::Member { round: 7, verdict }));
    assert_eq!(node.admission(), None);
}

#[test]
fn configurations_that_disagree_found_nothing_and_name_the_key() {
    let check = |word: &str, change: fn(usize, &mut Start)| {
        let mut nodes = three(change);
        assert_eq!(founded(&mut nodes), []);
        assert!(nodes[0].status().contains(word), "{}", nodes[0].status());
    };
    check("other seeds", |at, it| it.seeds.rotate_left(at));
    check("cluster_name", |at, it| it.cluster_name = at.to_string());
    check("node_id", |_, it| it.me.node = Some(1));
    check("cluster_id", |_, it| it.cluster = Some([1; 16]));
}

#[test]
fn changed_datagrams_are_rejected_or_valid() {
    let verdict = Verdict::Admit(founded(&mut three(|_, _| {})).remove(0));
    let ([mut node, ..], mut prng) = (three(|_, _| {}), Prng::new(1));
    for whole in [
        node.next_round().0,
        encode(Body::Member {
            round: u64::MAX,
            verdict,
        }),
    ] {
        assert!(whole.len() <= 1_200 && Message::decode(&whole).is_some());
        for _ in 0..5_000 {
            let mut bytes = whole.clone();
            bytes[prng.below(whole.len() as u64) as usize] ^= 1 << prng.below(8);
            assert_eq!(Message::decode(&bytes), None);
            let crc = crc32c(&bytes[5..]);
            bytes[1..5].copy_from_slice(&crc.to_le_bytes());
            node.receive(FROM, &bytes);
            assert!(!node.status().contains(char::is_control));
            assert!(
                Message::decode(&bytes).is_none_or(|it| Message::decode(&it.encode()) == Some(it))
            );
        }
    }
}
