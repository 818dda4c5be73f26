"""The other user, whose every request has to succeed and whose connection has to stay open."""

import itertools
from collections.abc import Sequence

from kit.messages import values
from kit.queues import ACCEPT
from kit.records import COVERED_AT, record_batch
from kit.waiting import until

from . import requests
from .client import TIMEOUT_S, Client
from .requests import Producer, Request
from .stage import BYSTANDER, NEWCOMER, OPERATOR, Stage, large_batch

ORDERS, LEDGER, ARCHIVE, JOBS = "shop-orders", "shop-ledger", "shop-archive", "shop-jobs"
WORKERS, PIPELINE, IDLE = "shop-workers", "shop-pipeline", "shop-idle"
ARCHIVED_BATCHES = 2


class Bystander:
    def __init__(self, stage: Stage) -> None:
        self.stage, self.client = stage, stage.connect(BYSTANDER)
        self.names = (f"shop-{number}" for number in itertools.count())
        # One on each shard.
        self.partitions = range(stage.variant.shards)
        self.rounds = 0

        for topic in (ORDERS, LEDGER):
            stage.create_topic(topic, len(self.partitions))
        self.jobs_id = stage.create_topic(JOBS, 1)
        stage.start_at_earliest(WORKERS)
        stage.create_history(ARCHIVE, len(self.partitions), ARCHIVED_BATCHES)

        # These are the oldest of their kinds, so eviction by age alone would take them first.
        self.client.ask(requests.commit(IDLE, requests.offsets(ORDERS)))
        self.idle_transactional = Producer(self.client.ask(requests.init_producer(IDLE)), IDLE)
        self.transact(self.client, self.idle_transactional, self.partitions, commits=False)
        self.idle_write = Producer(self.client.ask(requests.init_producer())).write(LEDGER, [0])
        self.idle_written = self.client.ask(self.idle_write)

    def round(self) -> None:
        """Does everything once, on one shard after the other.

        Its producers stay in the node. On all shards at once, they would soon make the bystander
        one of the largest holders.
        """
        turn, partition = divmod(self.rounds, len(self.partitions))
        self.rounds += 1
        self.produce_and_consume(partition)
        self.consume(ARCHIVE, partition, turn % ARCHIVED_BATCHES)
        with self.stage.connect(BYSTANDER) as client:
            self.work_off_a_job(client)
            self.start_everything(client, [partition])

    def finish(self) -> None:
        """The last checks, while the careless clients still hold what they got."""
        for partition in self.partitions:
            self.produce_and_consume(partition)
            self.consume(ARCHIVE, partition, 0)
        for user in (NEWCOMER, OPERATOR):
            with self.stage.connect(user) as client:
                self.start_everything(client, self.partitions)

        committed = self.client.ask(Request("OffsetFetch", 5, group_id=IDLE))
        assert list(values(committed, "committed_offset")) == [1], "an idle group lost its offset"
        self.client.ask(requests.commit(IDLE, requests.offsets(ORDERS)))
        self.transact(self.client, self.idle_transactional, self.partitions)
        again = self.client.ask(self.idle_write)
        first, second = values([self.idle_written, again], "base_offset")
        assert first == second, "the duplicate of an idle producer's batch was appended"

    def produce_and_consume(self, partition: int) -> None:
        response = self.client.ask(requests.produce(ORDERS, [partition], large_batch()))
        self.consume(ORDERS, partition, next(values(response, "base_offset")))

    def consume(self, topic: str, partition: int, offset: int) -> None:
        request = requests.fetch(topic, [partition], offset)
        records = until(lambda: b"".join(values(self.client.ask(request), "records")),
                        f"records of {topic}", TIMEOUT_S)
        assert records[COVERED_AT:].startswith(large_batch()[COVERED_AT:]), f"wrong data in {topic}"

    def work_off_a_job(self, client: Client) -> None:
        """As a new member with a new share session."""
        member, epochs = requests.new_member(WORKERS), itertools.count()
        job = next(self.names).encode()
        produced = client.ask(requests.produce(JOBS, [0], record_batch([job])))
        (offset,) = values(produced, "base_offset")
        client.ask(requests.share_join(member, JOBS))

        def has_job() -> bool:
            response = client.ask(requests.share_fetch(member, next(epochs), self.jobs_id, 1))
            return any(job in records for records in values(response, "records"))

        until(has_job, "a record of the queue", TIMEOUT_S)
        done = {"first_offset": offset, "last_offset": offset, "acknowledge_types": [ACCEPT]}
        topics = [{"topic_id": self.jobs_id, "partitions": [{"acknowledgement_batches": [done]}]}]
        client.ask(Request("ShareAcknowledge", 1, share_session_epoch=-1, topics=topics, **member))
        client.ask(Request("ShareGroupHeartbeat", 1, member_epoch=-1, **member))

    def start_everything(self, client: Client, partitions: Sequence[int]) -> None:
        """A fetch session, groups of all kinds, a producer and a transaction."""
        fetched = client.ask(requests.fetch(LEDGER, self.partitions, 0, session_epoch=0))
        assert fetched["session_id"], f"{client.user} gets no fetch session"

        groups = [next(self.names) for _ in range(5)]
        classic, of_offsets, *others = groups
        joined = client.ask(requests.join(classic))
        client.ask(requests.sync(classic, joined))
        client.ask(Request("LeaveGroup", 2, group_id=classic, member_id=joined["member_id"]))
        client.ask(requests.commit(of_offsets, requests.offsets(ORDERS)))
        joins = (requests.consumer_join, requests.share_join, requests.streams_join)
        for group, join in zip(others, joins, strict=True):
            member = requests.new_member(group)
            request = join(member, ORDERS)
            client.ask(request)
            client.ask(Request(request.api, request.version, member_epoch=-1, **member))
        # A bystander that left its groups behind would be careless too. The node may have evicted
        # the empty ones already, so the codes do not matter.
        client.attempt(Request("DeleteGroups", 1, groups_names=groups))

        client.ask(Producer(client.ask(requests.init_producer())).write(LEDGER, partitions))
        name = next(self.names)
        self.transact(client, Producer(client.ask(requests.init_producer(name)), name), partitions)

    def transact(
        self, client: Client, producer: Producer, partitions: Sequence[int], commits: bool = True,
    ) -> None:
        client.ask(producer.add(LEDGER, partitions))
        client.ask(producer.write(LEDGER, partitions))
        client.ask(producer.add_group(PIPELINE))
        client.ask(producer.commit(PIPELINE, requests.offsets(ORDERS)))
        client.ask(producer.end(commits))
