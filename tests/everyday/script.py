"""What a seed stands for. Every client gets the same script."""

import random
from dataclasses import dataclass, replace

PROTOCOLS, STARTS = ("classic", "consumer"), ("earliest", "latest")
# Consecutive seeds go through all pairs of a protocol and a start.
CROSSINGS = len(PROTOCOLS) * len(STARTS)
EVENTS_PER_SCRIPT = 3
VARIANTS = 4


@dataclass(frozen=True)
class Kind:
    """A kind of event. `events.py` has a function of the same name."""

    name: str
    # It does not concern the polling client.
    needs_group: bool = False
    # A client notices it, or its end, only by a request timeout or by the age of its metadata.
    needs_short_timeouts: bool = False
    # Our clients have to keep the rules even where both stock clients break them.
    is_promised: bool = False
    # Timers that our clients must not depend on. The short values of most scripts would hide that.
    long_timers: tuple[str, ...] = ()


KINDS = {kind.name: kind for kind in (
    Kind("grow", needs_short_timeouts=True, is_promised=True),
    Kind("recreate", needs_short_timeouts=True, is_promised=True),
    Kind("deny_read", is_promised=True),
    Kind("deny_write", is_promised=True),
    Kind("deny_topic", needs_short_timeouts=True, is_promised=True),
    Kind("deny_group", needs_group=True, is_promised=True),
    Kind("pending_offsets", needs_group=True),
    Kind("open_transaction"),
    Kind("truncate", is_promised=True),
    Kind("delete_records", is_promised=True),
    Kind("silent_fetch", needs_short_timeouts=True),
    Kind("silent_produce", needs_short_timeouts=True),
    Kind("silent_metadata", needs_short_timeouts=True,
         long_timers=("default.api.timeout.ms", "request.timeout.ms")),
    Kind("silent_heartbeat", needs_group=True, needs_short_timeouts=True,
         long_timers=("auto.commit.interval.ms", "max.poll.interval.ms", "request.timeout.ms",
                      "session.timeout.ms")),
    Kind("silent_coordinator", needs_group=True, needs_short_timeouts=True, is_promised=True),
    Kind("silent_leader", is_promised=True),
    Kind("silent_network", needs_short_timeouts=True,
         long_timers=("max.poll.interval.ms", "request.timeout.ms", "session.timeout.ms")),
    Kind("restart", needs_group=True),
    Kind("crash", needs_group=True, long_timers=("auto.commit.interval.ms",)),
    Kind("size_limit"),
    Kind("quota"),
)}


@dataclass(frozen=True)
class Event:
    kind: Kind
    variant: int

    def __str__(self) -> str:
        return f"{self.kind.name}/{self.variant}"


@dataclass(frozen=True)
class Script:
    seed: int
    members: int
    partitions: int
    events: tuple[Event, ...]
    # Whether the stock clients play it too. If not, nothing excuses a broken rule.
    is_compared: bool = True
    # The readers' settings that are longer than any recovery.
    long_timers: tuple[str, ...] = ()

    @property
    def protocol(self) -> str:
        return PROTOCOLS[self.seed % 2]

    @property
    def start(self) -> str:
        return STARTS[self.seed // 2 % 2]

    @property
    def needs_short_timeouts(self) -> bool:
        return any(it.kind.needs_short_timeouts for it in self.events)

    def has(self, name: str) -> bool:
        return any(it.kind.name == name for it in self.events)

    def __str__(self) -> str:
        group = f"{self.members} members, {self.protocol} protocol, from the {self.start} offset"
        events = ", ".join(map(str, self.events))
        timers = "".join(f", long {it}" for it in self.long_timers)
        return f"seed {self.seed}: {self.partitions} partitions, {group}{timers}: {events}"


def of_seed(seed: int) -> Script:
    chance = random.Random(seed)
    while True:
        kinds = chance.sample(list(KINDS.values()), EVENTS_PER_SCRIPT)
        events = tuple(Event(kind, chance.randrange(VARIANTS)) for kind in kinds)
        script = Script(seed, chance.randint(1, 2), chance.randint(3, 4), events)
        # Each of these two decides where the topic lives.
        if not (script.has("truncate") and script.has("silent_leader")):
            return script


def of_kind(name: str) -> list[Script]:
    """One event alone, with each protocol and each start, and in each variant.

    The stock clients play one of these, with the classic protocol. With the other one Java takes
    most of the processor time, and both stall in some events until the limit.
    """
    compared = list(KINDS).index(name) % len(STARTS) * len(PROTOCOLS)
    kind = KINDS[name]
    scripts = [
        Script(seed, 2, 3, (Event(kind, seed),), is_compared=seed == compared)
        for seed in range(CROSSINGS)
    ]

    if kind.long_timers:
        # Only a classic member sets its session, and only a start at the end can be lost.
        classic = next(it for it in scripts if (it.protocol, it.start) == ("classic", "latest"))
        # It is alone, because a rebalance would commit its positions.
        scripts.append(replace(classic, members=1, is_compared=False, long_timers=kind.long_timers))
    return scripts
