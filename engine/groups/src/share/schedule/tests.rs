use highwater_base::TopicId;
use highwater_base::prng::Prng;

use super::*;
use crate::share::redelivery::Halt;

const LOCK_MS: u64 = 30_000;
const WAIT_MS: u64 = 500;
const LIMIT: i16 = 5;

fn at(ms: u64) -> Now {
    Now {
        monotonic_ns: ms * 1_000_000,
        ..Now::default()
    }
}

fn partition(number: i32) -> Address {
    (TopicId::ZERO, number)
}

fn schedule(partitions: i32, needs_permit: bool) -> Schedule {
    let mut schedule = Schedule::new(needs_permit);
    (0..partitions).for_each(|it| schedule.add(partition(it)));
    schedule
}

fn begin(schedule: &mut Schedule, now: Now, records: i64) {
    let demand = Demand {
        records,
        bytes: 1000,
        ..Demand::default()
    };
    schedule.begin(demand, now.plus_ms(WAIT_MS));
}

/// What a queue finds whose next record gets this delivery.
fn offer(now: Now, mut demand: Demand, deliveries: i16) -> Finding {
    match demand.company.admit(1, deliveries, LIMIT, 2000) {
        Ok(_) => Finding::Records {
            bytes: 10,
            company: demand.company,
            locked_until_ns: now.plus_ms(LOCK_MS),
        },
        Err(Halt::NoRoom) => Finding::NoRoom,
        Err(Halt::LastAttempt) => Finding::LastAttempt,
    }
}

/// Answers visits until another step comes. Returns that, and the partitions that have delivered.
fn run(
    schedule: &mut Schedule,
    now: Now,
    mut find: impl FnMut(i32, Demand) -> Finding,
) -> (SessionStep, Vec<i32>) {
    let mut served = Vec::new();
    loop {
        let step = schedule.step(now, false);
        let SessionStep::Visit {
            partition, demand, ..
        } = step
        else {
            return (step, served);
        };
        let finding = find(partition.1, demand);
        served.extend(matches!(finding, Finding::Records { .. }).then_some(partition.1));
        schedule.visited(now, partition, finding);
    }
}

fn waits_until(step: SessionStep) -> u64 {
    let SessionStep::Wait(until_ns) = step else {
        panic!("{step:?}")
    };
    until_ns / 1_000_000
}

#[test]
fn each_of_n_partitions_is_served_by_one_of_n_fetches() {
    const PARTITIONS: i32 = 6;
    for seed in 0..200 {
        let (mut prng, mut schedule) = (Prng::new(seed), schedule(PARTITIONS, false));
        // A partition is on disk, has large batches, or neither. What was read is gone by the next fetch.
        let kinds = [(); PARTITIONS as usize].map(|()| prng.below(3));
        let mut passed = [0; PARTITIONS as usize];
        for fetch in 0..50 {
            let now = at(fetch * 1000);
            let (mut read, mut served) = (BTreeSet::new(), Vec::new());
            begin(&mut schedule, now, 1 + prng.below(3) as i64);
            loop {
                let (step, more) = run(&mut schedule, now, |number, demand| {
                    match kinds[number as usize] {
                        0 if read.insert(number) && demand.may_wait => Finding::Reading,
                        0 if !demand.may_wait => Finding::Nothing,
                        1 if demand.company.records > 0 => Finding::NoRoom,
                        _ => offer(now, demand, 1),
                    }
                });
                served.extend(more);
                read.iter().for_each(|it| schedule.woken(partition(*it)));
                if matches!(step, SessionStep::Respond) {
                    break;
                }
            }

            for (number, passed) in (0..).zip(&mut passed) {
                *passed = if served.contains(&number) {
                    0
                } else {
                    *passed + 1
                };
                assert!(
                    *passed < PARTITIONS,
                    "seed {seed}, {kinds:?}: {number} waits"
                );
            }
        }
    }
}

#[test]
fn a_read_that_does_not_end_holds_up_one_fetch() {
    let mut schedule = schedule(2, false);
    let find = |number, demand: Demand| match number {
        0 if demand.may_wait => Finding::Reading,
        0 => Finding::Nothing,
        _ => offer(at(0), demand, 1),
    };
    begin(&mut schedule, at(0), 1);
    assert_eq!(waits_until(run(&mut schedule, at(0), find).0), PATIENCE_MS);
    assert_eq!(run(&mut schedule, at(PATIENCE_MS), find).1, [1]);

    schedule.woken(partition(0));
    begin(&mut schedule, at(2000), 1);
    assert_eq!(run(&mut schedule, at(2000), find).1, [1]);
}

#[test]
fn a_worker_holds_nothing_beside_a_last_attempt() {
    let (mut schedule, now) = (schedule(3, false), at(0));
    let fetch = |schedule: &mut Schedule| {
        begin(schedule, now, 100);
        let find = |number, demand| offer(now, demand, if number == 1 { LIMIT } else { 1 });
        let (step, served) = run(schedule, now, find);
        if !matches!(step, SessionStep::Respond) {
            assert!(matches!(schedule.step(now, true), SessionStep::Respond));
        }
        served
    };

    assert_eq!(fetch(&mut schedule), [0, 2]);
    schedule.acknowledged(partition(0), None);
    assert_eq!(fetch(&mut schedule), [], "it still holds a record");
    schedule.acknowledged(partition(2), None);
    assert_eq!(fetch(&mut schedule), [1]);
    assert_eq!(fetch(&mut schedule), [], "it holds the last attempt");
    schedule.acknowledged(partition(1), None);
    assert_eq!(fetch(&mut schedule), [0, 2]);
}

#[test]
fn records_whose_locks_have_expired_are_not_held() {
    let mut schedule = schedule(1, false);
    begin(&mut schedule, at(0), 1);
    run(&mut schedule, at(0), |_, demand| {
        offer(at(0), demand, LIMIT - 1)
    });

    let find = |_, demand| offer(at(0), demand, LIMIT);
    begin(&mut schedule, at(LOCK_MS - 1), 1);
    assert_eq!(
        waits_until(run(&mut schedule, at(LOCK_MS - 1), find).0),
        LOCK_MS
    );
    assert_eq!(run(&mut schedule, at(LOCK_MS), find).1, [0]);
}

#[test]
fn in_a_cluster_a_last_attempt_needs_the_permit() {
    let (mut schedule, now) = (schedule(1, true), at(0));
    let find = |_, demand| offer(now, demand, LIMIT);
    begin(&mut schedule, now, 1);
    assert!(matches!(
        run(&mut schedule, now, find).0,
        SessionStep::TakePermit
    ));
    schedule.permit_decided(now, false);
    assert_eq!(waits_until(schedule.step(now, false)), DENIAL_DELAY_MS);
    assert!(matches!(
        schedule.step(at(DENIAL_DELAY_MS), false),
        SessionStep::Respond
    ));

    begin(&mut schedule, now, 1);
    assert!(matches!(
        run(&mut schedule, now, find).0,
        SessionStep::TakePermit
    ));
    schedule.permit_decided(now, true);
    assert_eq!(run(&mut schedule, now, find).1, [0]);

    assert_eq!(waits_until(schedule.step(now, false)), PROLONG_INTERVAL_MS);
    assert!(matches!(
        schedule.step(at(PROLONG_INTERVAL_MS), false),
        SessionStep::ProlongPermit
    ));

    schedule.acknowledged(partition(0), None);
    assert!(matches!(
        schedule.step(now, false),
        SessionStep::ReturnPermit
    ));
    assert!(!schedule.has_permit());
}

#[test]
fn a_last_attempt_in_a_partition_that_has_moved_holds_up_nothing() {
    let (mut schedule, now) = (schedule(2, false), at(0));
    let find = |number, demand| offer(now, demand, if number == 0 { LIMIT } else { 1 });
    begin(&mut schedule, now, 1);
    assert_eq!(run(&mut schedule, now, find).1, [0]);

    schedule.end_foreign_locks(|it| it != partition(0));
    begin(&mut schedule, now, 1);
    assert_eq!(run(&mut schedule, now, find).1, [1]);
}

#[test]
fn a_last_attempt_does_not_stop_a_worker_that_renews_a_lock() {
    let (mut schedule, now) = (schedule(2, false), at(0));
    let find = |number, demand| offer(now, demand, if number == 1 { LIMIT } else { 1 });
    begin(&mut schedule, now, 1);
    assert_eq!(run(&mut schedule, now, find).1, [0]);

    schedule.acknowledged(partition(0), Some(at(1).plus_ms(LOCK_MS)));
    begin(&mut schedule, now, 1);
    assert_eq!(run(&mut schedule, now, find).1, [0]);

    schedule.acknowledged(partition(0), None);
    begin(&mut schedule, now, 1);
    assert_eq!(run(&mut schedule, now, find).1, [1]);
}

#[test]
fn a_last_attempt_takes_a_quarter_of_the_time_from_a_worker_with_a_long_job() {
    let mut schedule = schedule(2, false);
    let mut idle_seconds = Vec::new();
    for second in 0..20 {
        let now = at(second * 1000);
        let find = |number, demand| offer(now, demand, if number == 1 { LIMIT } else { 1 });
        begin(&mut schedule, now, 1);
        let (step, served) = run(&mut schedule, now, find);
        if !matches!(step, SessionStep::Respond) {
            assert!(matches!(schedule.step(now, true), SessionStep::Respond));
        }
        assert!(!served.contains(&1), "the worker holds a job");
        idle_seconds.extend(served.is_empty().then_some(second));
    }
    assert_eq!(idle_seconds, [1, 5, 6, 13, 14, 15, 16]);

    schedule.acknowledged(partition(0), None);
    begin(&mut schedule, at(20_000), 1);
    let find = |_, demand| offer(at(20_000), demand, LIMIT);
    assert_eq!(run(&mut schedule, at(20_000), find).1, [1]);
}
