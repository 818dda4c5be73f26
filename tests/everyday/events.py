"""The everyday events. Each gets a run and a variant from 0 to 3, and ends with a recovery.

Pauses only give a fault time to show. On a slow machine they may hide one, but cause no failure.
"""

import time

from everyday import cluster, hosts, judge
from everyday.history import OPERATOR, Harmless, NewLog, Stored, Waived
from everyday.relay import Silence
from everyday.run import Run
from kit import transactions
from kit.protocol import Api
from kit.waiting import until

# Longer than the clients retry a call.
TROUBLE_S = hosts.CALL_MS / 1000 + 2
HEARTBEATS = (Api.HEARTBEAT, Api.CONSUMER_GROUP_HEARTBEAT)
GROUP_REQUESTS = (
    *HEARTBEATS, Api.JOIN_GROUP, Api.SYNC_GROUP, Api.LEAVE_GROUP, Api.OFFSET_COMMIT,
    Api.OFFSET_FETCH,
)


def _start_members(run: Run) -> None:
    while len(run.readers) < run.script.members:
        run.start_reader()


def _send_everywhere(run: Run, is_due: bool) -> None:
    for partition in run.partitions:
        run.send(partition, 2, is_due=is_due)


# The topic changes.


def grow(run: Run, variant: int) -> None:
    added = range(len(run.partitions), len(run.partitions) + 2 + variant % 2)
    run.site.grow(run.topic, added.stop, [run.nodes_of(it) for it in added])
    run.partitions = range(added.stop)
    for partition in added:
        # All its records are younger than the readers, whatever their start.
        run.add(NewLog(partition, is_owed_from_start=True))

    run.append_everywhere()
    run.assign(added, "earliest")
    run.recover()


def recreate(run: Run, variant: int) -> None:
    """The new logs are longer than the old ones, so that an old position looks valid."""
    # A commit names its topic, so no client can keep a late one from reaching the new topic.
    run.append_everywhere()
    run.await_commits(lambda partition, offset: offset >= run.ends[partition])
    longest = max(run.ends.values())

    if variant != 3:
        run.site.relay.hold(run.clients)
    run.site.delete(run.topic)
    run.create_topic(len(run.partitions))
    run.append_everywhere(longest + 3)
    run.site.relay.restore(run.clients)
    run.recover()


def delete_records(run: Run, _variant: int) -> None:
    """The log start passes the readers' position, and newer records remain."""
    if run.has_group:
        run.stop(run.readers)
    else:
        run.site.relay.hold(run.readers)

    for partition in run.partitions:
        deleted = run.append(partition, 3)
        end = max(deleted.values()) + 1
        run.add(Waived([it.value for it in run.sent.values() if it.partition == partition]))
        run.append(partition, 5)
        run.site.delete_records(run.topic, partition, end)

    if run.has_group:
        _start_members(run)
    run.site.relay.restore(run.readers)
    run.recover()


def size_limit(run: Run, variant: int) -> None:
    """Each record is far below the new limit, and a burst of them is far above it."""
    run.site.configure(run.topic, "max.message.bytes", 20_000)
    time.sleep(1)
    run.send(variant % 2, 100, size=500, is_due=True)
    run.await_calls()
    run.recover()


# A right goes and returns.


def _deny(run: Run, kind: int, operation: int) -> None:
    with run.site.denying(kind, run.topic, operation):
        time.sleep(1)
        if operation == cluster.READ:
            run.append_everywhere()
        _send_everywhere(run, is_due=operation == cluster.READ)
        time.sleep(TROUBLE_S / 2)
    run.recover()


def deny_read(run: Run, _variant: int) -> None:
    _deny(run, cluster.TOPIC, cluster.READ)


def deny_write(run: Run, _variant: int) -> None:
    _deny(run, cluster.TOPIC, cluster.WRITE)


def deny_topic(run: Run, _variant: int) -> None:
    """The topic also disappears from the clients' metadata."""
    _deny(run, cluster.TOPIC, cluster.ALL)


def deny_group(run: Run, _variant: int) -> None:
    _deny(run, cluster.GROUP, cluster.READ)


# A transaction is pending.


def _transaction(run: Run) -> transactions.Producer:
    producer = transactions.Producer(run.site.direct, run.topic, run.topic, is_v2=True)
    code = producer.init(timeout_ms=cluster.LIMIT_S * 1000)
    assert code == 0, f"InitProducerId: error {code}"
    return producer


def _end_later(producer: transactions.Producer, commits: bool) -> None:
    time.sleep(TROUBLE_S)
    code = producer.end(commits)
    assert code == 0, f"EndTxn: error {code}"


def pending_offsets(run: Run, variant: int) -> None:
    """Members join while a former one has its offsets in an open transaction."""
    commits = variant in (0, 3)
    run.stop(run.readers)
    processed = run.append(0, 3)
    if commits:
        run.add(Waived([it.value for it in run.sent.values() if it.partition == 0]))
    run.append_everywhere()

    # The group rejects the offsets of an outsider until it has seen its last member leave.
    producer = _transaction(run)
    until(lambda: producer.send_offset(max(processed.values()) + 1) == 0,
          f"the group {run.topic} takes the offsets of a transaction", cluster.LIMIT_S, 0.5)
    run.add(Harmless())
    _start_members(run)
    _end_later(producer, commits)
    run.recover()


def open_transaction(run: Run, variant: int) -> None:
    """Later records wait behind it."""
    commits = variant in (0, 3)
    run.add(Harmless())
    producer = _transaction(run)
    (value,) = run.announce(OPERATOR, 0, 1)
    code = producer.send(value)
    assert code == 0, f"Produce in a transaction: error {code}"

    following = run.append(0, 3)
    if commits:
        run.add(Stored(value, min(following.values()) - 1))
    _end_later(producer, commits)
    run.recover()


# Connections go silent.


def _forget(run: Run, clients: list[str], apis: tuple[int, ...]) -> None:
    """A firewall forgets the connections that have carried these requests. New ones work."""
    run.note(f"{run.site.relay.forget(clients, Silence(apis=apis))} connections go silent")
    run.append_everywhere()
    _send_everywhere(run, is_due=True)


def silent_fetch(run: Run, _variant: int) -> None:
    _forget(run, run.readers, (Api.FETCH,))
    run.recover()


def silent_produce(run: Run, _variant: int) -> None:
    _forget(run, [run.writer], (Api.PRODUCE,))
    run.recover()


def silent_metadata(run: Run, variant: int) -> None:
    """The topic then grows, so that the clients need new metadata."""
    if run.script.long_timers:
        # Only a timeout can end a connection that also fetches. A new reader's has only asked.
        run.stop(run.readers)
        run.start_reader(forgotten=Silence(apis=(Api.METADATA,)))
        run.assign(run.partitions, "earliest")
        run.recover()
        return

    _forget(run, run.clients, (Api.METADATA,))
    grow(run, variant)


def silent_heartbeat(run: Run, _variant: int) -> None:
    # A classic member that has only just joined has sent no heartbeat on its connection yet.
    _forget(run, run.readers, (*HEARTBEATS, Api.SYNC_GROUP))
    if run.script.long_timers:
        # It gets no partition until the first member hears of the rebalance, or its session ends.
        run.start_reader()
    time.sleep(cluster.SESSION_MS / 1000 + 1)
    run.recover()


def silent_coordinator(run: Run, _variant: int) -> None:
    """One member can fetch but not reach its coordinator, and the others get its partitions."""
    isolated = run.readers[:1]
    run.site.relay.silence(isolated, Silence(apis=GROUP_REQUESTS))
    if run.readers == isolated:
        run.start_reader()

    if run.await_owners(run.readers[1:]):
        time.sleep(judge.HANDOVER_SLACK_S)
        run.append_everywhere()
        time.sleep(1.5)
    run.site.relay.restore(isolated)
    run.recover()
    run.stop(run.readers[run.script.members :])


def silent_leader(run: Run, _variant: int) -> None:
    """The leader's host stays silent, and another node takes over."""
    run.site.await_in_sync(run.topic, run.replicas)
    clients = run.clients
    run.site.relay.silence(clients, Silence(node=run.replicas[0]))
    _send_everywhere(run, is_due=True)

    run.replicas.reverse()
    run.site.reorder(run.topic, run.partitions, run.replicas)
    run.site.elect(run.topic, cluster.PREFERRED, run.replicas[0])
    # Less than the default request timeout of any client.
    run.recover(limit_s=25)
    run.site.relay.restore(clients)


def silent_network(run: Run, _variant: int) -> None:
    """Nothing passes while a record and a commit wait for their deadlines."""
    # A record that lingers shows whether its time counts from the call or only from the request.
    linger_s = int(judge.DEADLINE_SLACK_S) + 2 if run.script.long_timers else 0
    delivery_s = linger_s + 3
    settings = hosts.hasty_writer_settings(run.client, delivery_s * 1000, linger_s * 1000)
    writer = run.start_writer(settings)
    run.send(0, writer=writer, deadline_s=delivery_s)
    run.await_calls()
    run.append_everywhere()
    time.sleep(0.2)

    clients = [writer, run.readers[0]]
    if run.script.long_timers:
        # No timeout would end a dead connection in time, so these work again afterwards.
        run.site.relay.hold(clients)
    else:
        run.site.relay.silence(clients, Silence())
    run.send(0, writer=writer, deadline_s=delivery_s)
    if run.has_group:
        run.call(run.readers[0], "commit", hosts.CALL_MS / 1000)
    run.await_calls()

    run.host.tell(writer, "close")
    run.site.relay.restore(clients[1:])
    run.recover()


# Members come and go.


def restart(run: Run, variant: int) -> None:
    """Of all members or of one. Records arrive meanwhile, also in partitions that had none."""
    run.stop(run.readers[:1] if variant == 1 else run.readers)
    run.append_everywhere()
    _start_members(run)
    run.recover()


def crash(run: Run, variant: int) -> None:
    run.crash(run.readers[:1] if variant == 1 else run.readers)
    run.append_everywhere()
    _start_members(run)
    run.recover()


def quota(run: Run, _variant: int) -> None:
    """A burst earns the writer and a reader throttle times of several seconds."""
    run.site.limit(run.clients, 1000)
    time.sleep(1)
    run.send(0, 32, size=500, is_due=True)
    time.sleep(1)
    _send_everywhere(run, is_due=True)
    time.sleep(TROUBLE_S / 2)
    run.site.limit(run.clients, None)
    run.recover()
