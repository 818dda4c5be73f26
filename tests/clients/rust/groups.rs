//! Checks of consumer groups. A group has the name of its topic.
//!
//! A member takes part in rebalances only while it is polled, so every wait polls all members. A
//! crash is a real one: the member is a process of its own, killed by its parent.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::Outcome;
use super::broker::{
    Broker, GROUP_ID_NOT_FOUND, NON_EMPTY_GROUP, UNKNOWN_MEMBER_ID, eventually, fails, read_all,
    read_next,
};
use super::client::{Client, Consumer, Joining};
use super::data::spread;
use super::records::{numbered, verify};

/// Enough for a session to expire and all others to join again.
const REBALANCE_LIMIT: Duration = Duration::from_secs(18);

/// Runs the check of that name, if it is one of these.
pub fn check(broker: &Broker<impl Client>, name: &str) -> Option<Outcome> {
    match name {
        "group-two-rebalances" => two_rebalances(broker),
        "group-cooperative" => cooperative(broker),
        "group-static" => static_member(broker),
        "commit-sync" => commit_sync(broker),
        "crash-resume" => crash_resume(broker),
        "reset-offsets" => reset_offsets(broker),
        "list-groups" => list_groups(broker),
        "describe-group" => describe_group(broker),
        "delete-group" => delete_group(broker),
        "pause-resume" => pause_resume(broker),
        "fan-in" => fan_in(broker),
        "fan-out" => fan_out(broker),
        _ => return None,
    }
    Some(Outcome::Shown)
}

fn join<C: Client>(client: &C, topic: &str) -> C::Consumer {
    client
        .join(topic, topic, Joining::default())
        .expect("subscribed")
}

/// Lets a member of a topic without records take part in rebalances.
pub fn attend(member: &mut impl Consumer) {
    let polled = member.poll(Duration::from_millis(20)).expect("polled");
    assert!(polled.is_none(), "a record");
}

fn owned_partitions(member: &impl Consumer) -> Vec<i32> {
    member.owned().into_iter().map(|it| it.1).collect()
}

/// Waits until the members own that many partitions exactly once, each something.
pub fn shared(members: &mut [&mut impl Consumer], count: i32) {
    let deadline = Instant::now() + REBALANCE_LIMIT;
    loop {
        members.iter_mut().for_each(|member| attend(*member));
        let owned: Vec<_> = members
            .iter()
            .map(|member| owned_partitions(&**member))
            .collect();
        let mut all = owned.concat();
        all.sort_unstable();
        if all.into_iter().eq(0..count) && !owned.iter().any(Vec::is_empty) {
            return;
        }
        assert!(Instant::now() < deadline, "the members own {owned:?}");
    }
}

/// Says when it owns partitions, and when it has read ten records and committed five, until it is killed.
pub fn doomed_member(client: &impl Client, topic: &str) {
    let mut member = join(client, topic);
    loop {
        match member.poll(Duration::from_millis(50)).expect("polled") {
            Some((4, _)) => member.commit().expect("committed"),
            Some((9, _)) => println!("committed"),
            None if !member.owned().is_empty() => println!("owns"),
            _ => {}
        }
    }
}

/// A process that runs [`doomed_member`]. Dropping it kills it.
struct Doomed(Child);

impl Doomed {
    /// Waits until the new member says that line, and calls `meanwhile`.
    fn start(
        bootstrap: &str,
        topic: &str,
        line: &'static str,
        mut meanwhile: impl FnMut(),
    ) -> Doomed {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command
            .args(["member", bootstrap, topic])
            .stdout(Stdio::piped());
        let mut doomed = Doomed(command.spawn().expect("started"));

        let said = BufReader::new(doomed.0.stdout.take().expect("piped"));
        let waiter = std::thread::spawn(move || {
            let mut lines = said.lines().map_while(Result::ok);
            let found = lines.any(|said| said == line);
            // Goes on reading, so that the member never waits for a full pipe.
            std::thread::spawn(move || lines.for_each(drop));
            found
        });
        eventually(line, || {
            meanwhile();
            waiter.is_finished()
        });
        assert!(
            waiter.join().expect("read"),
            "the member ended before it said {line}"
        );
        doomed
    }
}

impl Drop for Doomed {
    fn drop(&mut self) {
        self.0.kill().expect("killed");
        self.0.wait().expect("ended");
    }
}

fn two_rebalances(broker: &Broker<impl Client>) {
    let topic = broker.create("group-two-rebalances", 4, &[]);
    let mut first = join(&broker.client, &topic);
    shared(&mut [&mut first], 4);
    let mut second = join(&broker.client, &topic);
    shared(&mut [&mut first, &mut second], 4);
    drop(second);
    shared(&mut [&mut first], 4);

    let third = Doomed::start(&broker.bootstrap, &topic, "owns", || attend(&mut first));
    // The two members learn their shares one after the other.
    eventually("the first owns half beside another", || {
        attend(&mut first);
        first.owned().len() == 2
    });
    drop(third);
    shared(&mut [&mut first], 4);
}

fn cooperative(broker: &Broker<impl Client>) {
    let topic = broker.create("group-cooperative", 4, &[]);
    let how = Joining {
        is_cooperative: true,
        ..Joining::default()
    };
    let join = || broker.client.join(&topic, &topic, how).expect("subscribed");
    let mut first = join();
    shared(&mut [&mut first], 4);
    let mut second = join();
    shared(&mut [&mut first, &mut second], 4);

    // Only what moved was taken; what stayed was never given up in between.
    let mut revoked = first.rebalances().revoked;
    revoked.sort_unstable();
    assert_eq!(
        revoked,
        owned_partitions(&second),
        "revoked from the first member"
    );
}

fn static_member(broker: &Broker<impl Client>) {
    let topic = broker.create("group-static", 4, &[]);
    let join = |name| {
        let how = Joining {
            instance_id: Some(name),
            ..Joining::default()
        };
        broker.client.join(&topic, &topic, how).expect("subscribed")
    };
    let mut first = join("first");
    shared(&mut [&mut first], 4);
    let mut second = join("second");
    shared(&mut [&mut first, &mut second], 4);
    let (before, assignments) = (second.owned(), first.rebalances().assignments);

    // A static member that ends sends no LeaveGroup.
    drop(second);
    let mut second = join("second");
    eventually("the restarted member owns what it owned", || {
        attend(&mut first);
        attend(&mut second);
        second.owned() == before
    });
    let now = first.rebalances().assignments;
    assert_eq!(now, assignments, "assignments of the member that stayed");
}

/// A new topic with ten records.
pub fn ten_records(broker: &Broker<impl Client>, name: &str) -> String {
    let topic = broker.create(name, 1, &[]);
    broker.send(&topic, &numbered(10, 0, "value"));
    topic
}

/// A member that has read the ten records, and has committed the first `count` of them.
pub fn reader_of<C: Client>(broker: &Broker<C>, topic: &str, count: usize) -> C::Consumer {
    let mut member = join(&broker.client, topic);
    let mut read = read_next(&mut member, count);
    member.commit().expect("committed");
    read.extend(read_all(&mut member, 10 - count));
    verify(&read, &numbered(10, 0, "value"), 0);
    member
}

pub fn committed(broker: &Broker<impl Client>, topic: &str) -> Option<i64> {
    broker.client.committed(topic, topic).expect("looked up")
}

/// A new member reads the ten records from that offset.
pub fn resumes(broker: &Broker<impl Client>, topic: &str, offset: usize) {
    let read = read_all(&mut join(&broker.client, topic), 10 - offset);
    verify(&read, &numbered(10, 0, "value")[offset..], offset as i64);
}

fn commit_sync(broker: &Broker<impl Client>) {
    let topic = ten_records(broker, "commit-sync");
    let member = reader_of(broker, &topic, 6);
    assert_eq!(committed(broker, &topic), Some(6), "committed");
    drop(member);
    resumes(broker, &topic, 6);
}

fn crash_resume(broker: &Broker<impl Client>) {
    let topic = ten_records(broker, "crash-resume");
    drop(Doomed::start(&broker.bootstrap, &topic, "committed", || ()));
    resumes(broker, &topic, 5);
}

fn reset_offsets(broker: &Broker<impl Client>) {
    let topic = ten_records(broker, "reset-offsets");
    let member = reader_of(broker, &topic, 10);
    let reset = |offset| broker.client.reset(&topic, &topic, offset);
    fails(
        reset(2),
        UNKNOWN_MEMBER_ID,
        "resetting a group that has members",
    );

    drop(member);
    for offset in [2, 7] {
        reset(offset).expect("reset");
        assert_eq!(committed(broker, &topic), Some(offset), "reset");
    }
    resumes(broker, &topic, 7);
}

fn list_groups(broker: &Broker<impl Client>) {
    let topic = broker.create("list-groups", 1, &[]);
    let listed = || broker.client.group(&topic).expect("listed");
    assert!(listed().is_none(), "listed before it exists");

    let mut member = join(&broker.client, &topic);
    shared(&mut [&mut member], 1);
    assert_eq!(listed().expect("in the list").protocol_type, "consumer");
}

fn describe_group(broker: &Broker<impl Client>) {
    let topic = broker.create("describe-group", 4, &[]);
    let is_in = |state: &str, members| {
        let group = broker.client.group(&topic).expect("described");
        group.is_some_and(|it| {
            it.state == state && it.members == members && it.protocol_type == "consumer"
        })
    };
    let mut first = join(&broker.client, &topic);
    let mut second = join(&broker.client, &topic);
    shared(&mut [&mut first, &mut second], 4);
    eventually("Stable with two members", || {
        attend(&mut first);
        attend(&mut second);
        is_in("Stable", 2)
    });

    drop((first, second));
    eventually("Empty", || is_in("Empty", 0));
}

fn delete_group(broker: &Broker<impl Client>) {
    let topic = ten_records(broker, "delete-group");
    let member = reader_of(broker, &topic, 10);
    let delete = || broker.client.delete_group(&topic);
    fails(delete(), NON_EMPTY_GROUP, "a group that has members");

    drop(member);
    delete().expect("deleted");
    let listed = broker.client.group(&topic).expect("listed");
    assert!(listed.is_none(), "listed after deletion");
    fails(delete(), GROUP_ID_NOT_FOUND, "deleting it again");
    resumes(broker, &topic, 0);
}

fn pause_resume(broker: &Broker<impl Client>) {
    let topic = broker.create("pause-resume", 2, &[]);
    let mut member = join(&broker.client, &topic);
    shared(&mut [&mut member], 2);
    member.set_paused(&topic, 0, true).expect("paused");
    for partition in 0..2 {
        broker.send(&topic, &numbered(5, partition, "value"));
    }
    verify(&read_all(&mut member, 5), &numbered(5, 1, "value"), 0);
    let more = member.poll(Duration::from_secs(1)).expect("read");
    assert!(more.is_none(), "a record of a paused partition");

    member.set_paused(&topic, 0, false).expect("resumed");
    verify(&read_all(&mut member, 5), &numbered(5, 0, "value"), 0);
}

fn fan_in(broker: &Broker<impl Client>) {
    let topic = broker.create("fan-in", 3, &[]);
    let mut member = join(&broker.client, &topic);
    let all = spread(&[200; 3]);
    std::thread::scope(|scope| {
        for part in all.chunks(200) {
            scope.spawn(|| broker.send(&topic, part));
        }
        verify(&read_all(&mut member, 600), &all, 0);
    });
}

fn fan_out(broker: &Broker<impl Client>) {
    let topic = broker.create("fan-out", 3, &[]);
    let all = spread(&[100; 3]);
    broker.send(&topic, &all);
    let members = [0, 1, 2].map(|number| {
        let group = format!("{topic}-{number}");
        broker
            .client
            .join(&group, &topic, Joining::default())
            .expect("subscribed")
    });
    for mut member in members {
        verify(&read_all(&mut member, 300), &all, 0);
    }
}
