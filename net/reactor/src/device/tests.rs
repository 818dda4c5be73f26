//! The schedule on a simulated device, beside a producer that writes 4 KiB every 2 ms.

use super::Schedule;
use super::latency::Latencies;

const READ_BYTES: u64 = 512 << 10;
const STEP_NS: u64 = 50_000;
const READ_NS: u64 = 1_000_000;
const WRITE_NS: u64 = 100_000;

struct Outcome {
    mean_reads_in_flight: f64,
    slow_write_share: f64,
    reads_by_core: Vec<u64>,
}

/// The device serves `channels` requests at once, in order of arrival. Each core always wants 16 reads.
fn simulate(channels: usize, cores: usize, percent_min: usize) -> Outcome {
    let (schedule, mut latencies) = (Schedule::new(percent_min), Latencies::default());
    let mut free_ns = vec![0; channels];
    let mut serve = |now_ns: u64, took_ns| {
        let free_ns = free_ns.iter_mut().min().expect("a channel");
        *free_ns = now_ns.max(*free_ns) + took_ns;
        *free_ns
    };
    let (mut reads, mut writes) = (Vec::<(usize, u64, u64)>::new(), Vec::<(u64, u64)>::new());
    let (mut since_ns, mut reads_by_core) = (vec![0; cores], vec![0; cores]);
    let (steps, mut in_flight, mut slow) = (100_000, 0, 0);
    for step in 0..steps {
        let now_ns = step * STEP_NS;
        for (_, started_ns, _) in reads.extract_if(.., |it| it.2 <= now_ns) {
            schedule.end(started_ns, now_ns, READ_BYTES);
        }
        for (started_ns, _) in writes.extract_if(.., |it| it.1 <= now_ns) {
            let was_shared = schedule.was_shared(started_ns);
            let is_slow = latencies.note((4096, true), now_ns - started_ns, was_shared);
            if was_shared {
                schedule.judge(started_ns, now_ns, is_slow);
            }
            slow += u64::from(now_ns - started_ns > WRITE_NS * 3 / 2);
        }
        if step % 41 == 0 {
            schedule.note_writing(now_ns);
            writes.push((now_ns, serve(now_ns, WRITE_NS)));
        }
        for core in 0..cores {
            if reads.iter().filter(|it| it.0 == core).count() < 16
                && schedule.try_begin(since_ns[core], now_ns, READ_BYTES)
            {
                reads.push((core, now_ns, serve(now_ns, READ_NS)));
                since_ns[core] = now_ns;
                reads_by_core[core] += 1;
            }
        }
        in_flight += reads.len();
    }
    Outcome {
        mean_reads_in_flight: in_flight as f64 / steps as f64,
        slow_write_share: slow as f64 / (steps / 41) as f64,
        reads_by_core,
    }
}

#[test]
fn a_fast_device_has_many_reads_in_flight_beside_a_producer() {
    let outcome = simulate(32, 1, 25);
    assert!(outcome.mean_reads_in_flight >= 8.0);
    assert!(outcome.slow_write_share < 0.01);
}

#[test]
fn sixty_four_cores_share_one_limit_and_none_starves() {
    let outcome = simulate(8, 64, 25);
    assert!(
        (4.0..8.0).contains(&outcome.mean_reads_in_flight),
        "{}",
        outcome.mean_reads_in_flight
    );
    assert!(
        outcome.slow_write_share < 0.05,
        "{}",
        outcome.slow_write_share
    );
    assert!(
        outcome.reads_by_core.iter().all(|it| *it > 100),
        "{:?}",
        outcome.reads_by_core
    );
}

#[test]
fn a_serial_device_reads_for_the_minimum_share() {
    for (cores, percent) in [(1, 25), (64, 25), (1, 10)] {
        let share = simulate(1, cores, percent).mean_reads_in_flight * 100.0;
        assert!(
            (share - percent as f64).abs() < 3.0,
            "{share} % on {cores} cores"
        );
    }
}

#[test]
fn the_limit_doubles_at_first_and_halves_after_two_slow_writes_of_three() {
    let (schedule, mut now_ns) = (Schedule::new(25), 0);
    assert!(schedule.try_begin(0, 0, 16 << 20));
    let limits_kib = [false, false, true, false, false, true, false, true, false].map(|is_slow| {
        now_ns += 2_000_000;
        schedule.note_writing(now_ns);
        schedule.judge(now_ns, now_ns, is_slow);
        schedule.limit(now_ns).expect("it is written to") >> 10
    });
    assert_eq!(
        limits_kib,
        [512, 1024, 1024, 2048, 4096, 4096, 8192, 4096, 4152]
    );
}

#[test]
fn a_write_of_a_fast_device_is_not_slow_for_some_microseconds() {
    let mut latencies = Latencies::default();
    let mut note =
        |took_us: u64, was_shared| latencies.note((4096, true), 1000 * took_us, was_shared);
    assert!(!note(25, false));
    assert_eq!([100, 130].map(|it| note(it, true)), [false, true]);
}

#[test]
fn a_device_without_writes_has_no_limit() {
    let schedule = Schedule::new(25);
    schedule.note_writing(0);
    assert!(schedule.try_begin(0, 0, READ_BYTES) && !schedule.try_begin(0, 0, READ_BYTES));
    assert!((0..100).all(|_| schedule.try_begin(0, 50_000_000, READ_BYTES)));
}

#[test]
fn several_requests_fit_between_two_writes() {
    let device = super::Device::new(Schedule::new(25).into());
    let started_ns = device.begin_write(true);
    assert!(!device.is_between_writes(started_ns + 100_000));
    device.end_write(started_ns, 4096, true);
    let is_gap = |us: u64| device.is_between_writes(device.ended_ns.get() + 1000 * us);
    assert_eq!([100, 400, 900, 2000].map(is_gap), [true, true, false, true]);
}
