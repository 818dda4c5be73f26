//! Streams groups: tasks move safely while threads come and go and the coordinator restarts.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_base::TopicId;
use highwater_base::prng::Prng;
use highwater_groups::{
    ConsumerHeartbeat, Extension, GroupAnswer, GroupRequest, StreamsHeartbeat, TaskLists, Topology,
};
use highwater_wire::array::Element;
use highwater_wire::reader::Reader;

use crate::harness::{GROUP, World, config};

/// Subtopology "0" reads `in` and has the changelog `log`.
const TOPOLOGY: &[u8] =
    b"\0\0\0\0\x02\x020\x02\x03in\x01\x02\x04log\0\0\0\0\0\0\x01\0\x01\x01\x01\0\0";

/// Returns the new epoch and tasks of a thread. Each process has two threads.
fn heartbeat(world: &mut World, id: usize, (epoch, owned): (i32, TaskLists)) -> (i32, TaskLists) {
    let topology =
        Topology::read(Element::read(0, true, &mut Reader::new(TOPOLOGY)).expect("valid"))
            .expect("valid");
    let request = ConsumerHeartbeat {
        extension: Extension::Streams(StreamsHeartbeat {
            topology: (epoch == 0).then(|| Arc::new(topology)),
            owned: Some(owned),
            process_id: Some((id / 2).to_string()),
            standbys: 1,
            ..Default::default()
        }),
        group: GROUP.into(),
        member: id.to_string(),
        epoch,
        rebalance_timeout_ms: Some(60_000),
        session_timeout_ms: 45_000,
        interval_ms: 5000,
        ..Default::default()
    };
    match world.answer_to(GroupRequest::ConsumerHeartbeat(Box::new(request))) {
        GroupAnswer::ConsumerHeartbeat(_) if epoch < 0 => Default::default(),
        GroupAnswer::ConsumerHeartbeat(Ok(it)) => {
            (it.epoch, it.streams.expect("valid").tasks.expect("valid"))
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_task_is_active_once_and_at_most_once_in_a_process() {
    for seed in 0..50 {
        let (mut prng, mut world) = (Prng::new(seed), World::new(config()));
        let mut threads = <[(i32, TaskLists); 6]>::default();
        for step in 0..260 {
            let is_calm = step >= 200;
            let id = if is_calm {
                step % 6
            } else {
                prng.below(6) as usize
            };
            match prng.below(20) {
                0 if !is_calm => world.restart(),
                1..4 if !is_calm => threads[id].0 = -1,
                _ => world.pass_ms(10),
            }
            for (byte, name) in [(1, "in"), (2, "log")] {
                world
                    .coordinator
                    .set_topic(&name.into(), Some((TopicId([byte; 16]), 12)));
            }
            threads[id] = heartbeat(&mut world, id, threads[id].clone());
            let (mut active, mut held) = (BTreeSet::new(), BTreeSet::new());
            for (id, (_, it)) in threads.iter().enumerate() {
                assert!(it.active.values().flatten().all(|task| active.insert(task)));
                assert!(
                    it.active
                        .values()
                        .chain(it.standby.values())
                        .flatten()
                        .all(|task| held.insert((id / 2, task)))
                );
            }
            assert!(step < 259 || held.len() == 24, "{threads:?}");
        }
        assert!(
            threads.iter().all(|it| it.1.active["0"].len() == 2),
            "{threads:?}"
        );
    }
}
