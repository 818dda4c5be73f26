"""Runs one kind of careless client against a new node, beside the bystander."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from kit import machine
from kit.checks import FAILURES, reason
from kit.messages import values
from kit.secure import SecureNode, Site
from kit.waiting import until

from . import memory_limit, requests
from .bystander import Bystander
from .client import TIMEOUT_S
from .stage import EVENTS, OPERATOR, Stage, Variant, large_batch

SETTINGS = (
    "idle=sleep", "offsets_topic_partitions=8", "transaction_state_log_num_partitions=8",
    "group_initial_rebalance_delay_ms=0", "tier_upload_interval_ms=200", f"journal_bytes={8 << 20}",
    f"super_users=User:admin;User:{OPERATOR}", "connections_max=1500",
)
PAUSE_S = 0.3
RECORDS = ("cached_record_bytes", "record_bytes", "response_bytes")
# What a party holds only through its connections.
OF_CONNECTIONS = (
    *RECORDS, "request_bytes", "fetch_sessions", "fetch_session_partitions",
    "subscribed_partitions",
)

# Yields a summary once its clients hold all that they can get. Its own checks follow.
Behaviour = Callable[[Stage], Iterator[str]]


@dataclass(frozen=True)
class Scenario:
    behaviour: Behaviour
    # The node has to name a careless user as a holder of one of these resources.
    holds: Sequence[str]
    sets: Sequence[str]


SCENARIOS: dict[str, Scenario] = {}


def scenario(*holds: str, sets: Sequence[str] = ()) -> Callable[[Behaviour], Behaviour]:
    def register(behaviour: Behaviour) -> Behaviour:
        SCENARIOS[behaviour.__name__] = Scenario(behaviour, holds, sets)
        return behaviour

    return register


@dataclass
class Result:
    notes: list[str] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)

    @contextlib.contextmanager
    def checking(self, subject: str) -> Iterator[None]:
        """Records a failure and goes on, so that one fault does not hide another."""
        try:
            yield
        except FAILURES as failure:
            self.faults.append(f"{subject}: {reason(failure)}")

    @contextlib.contextmanager
    def throughout(self, subject: str, step: Callable[[], None]) -> Iterator[None]:
        """Repeats a step in a thread while the block runs, and once more after it."""
        is_over, has_returned = threading.Event(), threading.Event()

        def repeat() -> None:
            with self.checking(subject):
                while not is_over.wait(PAUSE_S):
                    step()
                step()
            has_returned.set()

        thread = threading.Thread(target=repeat)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
        assert has_returned.is_set(), f"the thread of {subject} has crashed"


def play(chosen: Scenario, stage: Stage, result: Result) -> None:
    bystander, steps = Bystander(stage), chosen.behaviour(stage)
    bystander.round()
    named: set[str] = set()

    def monitor() -> None:
        stage.get("/health")
        if not named:
            named.update(filter(stage.metrics().held_by_careless, chosen.holds))

    def still_held() -> list[str]:
        return list(filter(stage.metrics().held_by_careless, OF_CONNECTIONS))

    with stage.careless, result.throughout("monitoring", monitor):
        with result.throughout("the bystander", bystander.round):
            result.notes.append(next(steps))
        if not result.faults:
            with result.checking("the bystander's last checks"):
                bystander.finish()
        with result.checking("the careless clients"):
            next(steps, None)
    result.notes.append(f"{bystander.rounds} rounds of the bystander")

    with result.checking("a restarted careless client"), stage.connect(stage.users[0]) as client:
        produced = client.ask(requests.produce(EVENTS, [0], large_batch()))
        fetch = requests.fetch(EVENTS, [0], next(values(produced, "base_offset")))
        until(lambda: any(values(client.ask(fetch), "records")), "its own record", TIMEOUT_S)
    with result.checking("after the careless clients have left"):
        until(lambda: not still_held(), lambda: f"the release of {still_held()}", TIMEOUT_S, 0.2)
        if not result.faults:
            bystander.round()
    if chosen.holds and not named:
        result.faults.append(f"highwater_party_held names no careless user for {chosen.holds}")


def run(name: str, variant: Variant, binary: Path, wants_rlimit: bool) -> Result:
    chosen, result = SCENARIOS[name], Result()
    with (
        result.checking("the node"), machine.directory("careless") as path,
        memory_limit.enforced(variant.memory_bytes, wants_rlimit) as limit,
    ):
        site = Site(binary, path / "site")
        (path / "bucket").mkdir()
        sets = [*SETTINGS, *site.listener("SASL_PLAINTEXT"), f"tier_url=file://{path}/bucket",
                *limit.sets, *chosen.sets]
        with SecureNode(site, sets, cores=variant.shards, command=(*limit.prefix, binary)) as node:
            stage = Stage(site, node, variant)
            budget = stage.budget()
            assert budget < variant.memory_bytes, f"a budget of {budget} bytes exceeds the limit"
            with result.checking("the scenario"):
                play(chosen, stage, result)

            # A process that the kernel has killed takes a moment to end.
            if result.faults:
                time.sleep(1)
            assert node.is_running(), (
                f"ended with {node.process.returncode} under its {limit.kind} of "
                f"{variant.memory_bytes >> 20} MiB")
            peak = node.resident_bytes_max()
            result.notes.append(f"peak {peak >> 20}, budget {budget >> 20}, "
                                f"{limit.kind} {variant.memory_bytes >> 20} MiB")
            assert peak <= budget, "its resident memory has exceeded its budget"

    return result
