//! Share groups: the window against a model, and the coordinator's fencing.

use std::collections::BTreeMap;

use highwater_base::prng::Prng;
use highwater_base::{CoreId, ErrorCode, Now, TopicId};
use highwater_groups::{
    Acknowledgement, Backoff, Company, DeliveryState, Disposition, GroupAnswer, GroupRequest,
    Holder, Lock, Origin, QueueCall, ShareCommand, ShareStates, Window,
};

use crate::harness::{GROUP, World, config};

const PARTITION: (TopicId, i32) = (TopicId([1; 16]), 0);
const DEAD: u64 = u64::MAX;

#[test]
fn the_window_agrees_with_a_table_of_records() {
    for seed in 0..200 {
        let (mut prng, mut window) = (Prng::new(seed), Window::default());
        // The deliveries and the holder of each unfinished record.
        let mut model = BTreeMap::<i64, (i16, Option<u64>)>::new();
        for _ in 0..300 {
            window.delivery_limit = 3;
            window.locks_max = 100;
            let session = prng.below(2);
            let lock = Lock {
                holder: Holder {
                    core: CoreId(0),
                    session,
                },
                until_ns: 1,
            };
            let start = window.start() + prng.below(6) as i64;
            let offsets = start..start + 1 + prng.below(3) as i64;
            match prng.below(12) {
                0 => {
                    let new = window.end()..window.end() + 4;
                    model.extend(new.clone().map(|it| (it, (0, None))));
                    window.admit(new);
                }
                1 => {
                    let state = DeliveryState::decode(&window.state().encode()).unwrap();
                    window = Window::restore(&state, i64::MAX).unwrap();
                    for it in model
                        .values_mut()
                        .filter(|it| it.1.is_some_and(|by| by != DEAD))
                    {
                        *it = (it.0 - 1, None);
                    }
                }
                2 => {
                    model.retain(|at, it| !offsets.contains(at) || it.1 != Some(DEAD));
                    window.archive(offsets);
                }
                3..6 => {
                    let mut out = Vec::new();
                    let mut company = Company::default();
                    company.allows_last_attempt = true;
                    company.passes_last_attempts = session == 0;
                    let _ = window.acquire(offsets, lock, 2, &mut company, &mut out);
                    for it in out {
                        for at in it.offsets {
                            let before = model.insert(at, (it.deliveries, Some(session)));
                            assert_eq!(before, Some((it.deliveries - 1, None)));
                        }
                    }
                }
                kind => {
                    let disposition = [
                        Disposition::Accept,
                        Disposition::Release,
                        Disposition::Reject,
                    ][kind as usize % 3];
                    let holds = offsets
                        .clone()
                        .all(|at| model.get(&at).is_some_and(|it| it.1 == Some(session)));
                    let all = [Acknowledgement {
                        offsets: offsets.clone(),
                        disposition,
                    }];
                    assert_eq!(
                        window.acknowledge(Now::default(), lock, &all).is_ok(),
                        holds
                    );
                    for at in offsets.filter(|_| holds) {
                        let (count, _) = model.remove(&at).unwrap();
                        let by = (count == 3 || disposition == Disposition::Reject).then_some(DEAD);
                        model.extend(
                            (disposition != Disposition::Accept).then_some((at, (count, by))),
                        );
                    }
                }
            }
            assert_eq!(window.unfinished(), model.len() as i64);
            let dead = model.keys().filter(|at| model[at].1 == Some(DEAD));
            assert!(window.dead().map(|it| it.offset).eq(dead.copied()));
        }
    }
}

#[test]
fn a_released_record_waits_twice_as_long_each_time() {
    let at = |ms: u64| Now {
        monotonic_ns: ms * 1_000_000,
        ..Now::default()
    };
    let holder = Holder {
        core: CoreId(0),
        session: 1,
    };
    let lock = Lock {
        holder,
        until_ns: u64::MAX - 1,
    };
    let mut window = Window::default();
    window.delivery_limit = 9;
    window.locks_max = 10;
    window.backoff = Backoff {
        first_ms: 100,
        max_ms: 1000,
    };
    window.admit(0..1);

    for (released_ms, due_ms) in [(0, 100), (100, 300)] {
        window
            .acquire(0..1, lock, 1, &mut Company::default(), &mut Vec::new())
            .unwrap();
        window.release(at(released_ms), holder);
        window.expire(at(due_ms - 1));
        assert_eq!((window.wanted(0), window.state().unfinished), (Some(1), 1));
        window.expire(at(due_ms));
        assert_eq!(window.wanted(0), Some(0));
    }
}

#[test]
fn removed_records_are_counted_unless_a_worker_holds_them() {
    let holder = Holder {
        core: CoreId(0),
        session: 1,
    };
    let mut window = Window::default();
    window.delivery_limit = 5;
    window.admit(0..4);
    let lock = Lock {
        holder,
        until_ns: 1,
    };
    window
        .acquire(0..1, lock, 1, &mut Company::default(), &mut Vec::new())
        .unwrap();

    assert_eq!([window.remove_before(10), window.remove_before(10)], [9, 0]);
    window.release(Now::default(), holder);
    window.remove_before(10);
    assert_eq!((window.state().removed, window.start()), (10, 10));
}

#[test]
fn corrupt_calls_are_decoded_or_rejected() {
    let (mut prng, mut window) = (Prng::new(1), Window::default());
    assert!(window.admit(3..9) && window.admit(20..900));
    let call = QueueCall::Save {
        group: GROUP.into(),
        partition: PARTITION,
        state: window.state(),
    };
    let restored = (0..20_000).filter(|_| {
        let mut bytes = call.encode();
        for _ in 0..3 {
            let at = prng.below(bytes.len() as u64);
            bytes[at as usize] = prng.next_u64() as u8;
        }
        let Ok(QueueCall::Save { state, .. }) = QueueCall::decode(&bytes) else {
            return false;
        };
        Window::restore(&state, 500).is_ok_and(|it| it.state().end <= 500)
    });
    assert!((1..20_000).contains(&restored.count()));
}

pub fn ask(world: &mut World, command: ShareCommand) -> Result<ShareStates, ErrorCode> {
    match world.answer_to(GroupRequest::Share(GROUP.into(), Box::new(command))) {
        GroupAnswer::Share(it) => it,
        other => panic!("{other:?}"),
    }
}

fn load(world: &mut World, leader_epoch: i32) -> Result<DeliveryState, ErrorCode> {
    Ok(ask(
        world,
        ShareCommand::Load {
            partition: PARTITION,
            leader_epoch,
            lease: 1,
        },
    )?[&PARTITION]
        .clone())
}

#[test]
fn only_the_newest_save_of_the_newest_leader_is_loaded() {
    let world = &mut World::new(config());
    ask(
        world,
        ShareCommand::Reset([(PARTITION, 0)].into(), Origin::Plain),
    )
    .unwrap();
    let (former, current) = (load(world, 1).unwrap(), load(world, 2).unwrap());
    let save = |of: &DeliveryState, end| {
        ShareCommand::Save(
            PARTITION,
            DeliveryState {
                sequence: end,
                end,
                ..of.clone()
            },
        )
    };
    assert_eq!(
        ask(world, save(&former, 9)),
        Err(ErrorCode::FencedStateEpoch)
    );
    assert_eq!(load(world, 1), Err(ErrorCode::FencedStateEpoch));
    for end in [5, 4] {
        ask(world, save(&current, end)).unwrap();
    }
    world.restart();
    assert_eq!(load(world, 3).unwrap().end, 5);
    let last = world.log.len() - 1;
    crate::damage::restart_without(world, |at| at == last);
    assert_eq!(load(world, 4), Err(ErrorCode::KafkaStorageError));
}
