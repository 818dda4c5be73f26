"""The columns of the matrix: which faults mix, and on what kind of cluster."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from compatibility.releases import LAST
from matrix.disk_faults import DamageFaults, JournalFaults, ReplaceFaults
from matrix.faults import (
    AFTER_PAUSE_S, SHAPES, BucketFaults, ClientFaults, ClockFaults, DelayFaults, Faults,
    KillsBesideSlowDrive, LinkFaults, MoveFaults, NodeFaults, PauseFaults, ResponseFaults,
    RoleKills, SilentHosts, Upgrade, split,
)

Kind = Callable[..., Faults]


@dataclass(frozen=True)
class Scenario:
    # Moves come last, because partitions can only move back when all nodes are up.
    kinds: list[Kind]
    # Fields of `stage.Shape`, which override those of the workload.
    shape: dict[str, Any] = field(default_factory=dict)
    # The shortest and the longest duration of a mix, and the share of mixes without a fault.
    step_s: tuple[float, float] = (0.5, 4)
    nothing_share: float = 0.25
    # For a long run. The mixes of a round go on until it has had its kills.
    rounds: int = 2
    kills_per_round: int = 0
    # How long the load may stall, if that is less than `workload.LIMIT_S`.
    progress_limit_s: float | None = None


def nodes(*ways: str) -> Kind:
    """The ways are those of `node_losses`."""
    return partial(NodeFaults, ways=ways)


KILLS = nodes("kill")
LOSSES = partial(LinkFaults, is_lossy=True)
SPLITS = partial(LinkFaults, shapes=(*SHAPES, split))
NETWORK, DISKS, CLOCKS = {"has_network": True}, {"has_disks": True}, {"has_clocks": True}
RELAY = NETWORK | {"has_relay": True}
# The watchdog of a paused node closes its connections, and clients then often reconnect to the
# leader as well. A paused machine has no running watchdog either.
NO_WATCHDOG = {"settings": ("watchdog=false",)}
PAUSED = RELAY | NO_WATCHDOG
FIVE_REPLICAS = {"nodes": 5, "replication_factor": 5}
STANDALONE = {"nodes": 1, "replication_factor": 1, "shards": 2}

# Every workload meets these.
COMMON = {
    "kill": Scenario([KILLS, ClientFaults], step_s=(0.05, 1.5), rounds=25, kills_per_round=8),
    "power": Scenario([nodes("power")], DISKS),
    "leave": Scenario([nodes("leave")]),
    "standstill": Scenario([nodes("stop")]),
    "partition": Scenario([LinkFaults], NETWORK),
    "loss": Scenario([LOSSES, DelayFaults], NETWORK),
    "disk": Scenario([nodes("stall", "slow", "full")], DISKS),
    "clock": Scenario([KILLS, ClockFaults], CLOCKS),
    "move": Scenario([KILLS, MoveFaults]),
    "everything": Scenario(
        [nodes("kill", "leave", "stop", "stall", "slow", "full", "power"), LOSSES, ClockFaults,
         ClientFaults, MoveFaults],
        NETWORK | DISKS | CLOCKS, rounds=5,
    ),
    "replace": Scenario([ReplaceFaults]),
    # `procedures.scrub` waits for one shard.
    "damage": Scenario([DamageFaults], {"shards": 1}),
    "lost-journal": Scenario([JournalFaults], {"has_journal_drives": True}),
    "slow-drive": Scenario(
        [partial(KillsBesideSlowDrive, ways=["kill"])], {"has_slow_drive": True}
    ),
    "pause": Scenario([PauseFaults], PAUSED, AFTER_PAUSE_S, nothing_share=0),
    "five-rf3": Scenario(
        [nodes("kill", "leave", "stop"), SPLITS, ResponseFaults],
        RELAY | {"nodes": 5, "racks": "abcab"},
    ),
    "secure": Scenario([nodes("kill", "leave"), ClientFaults], {"is_secure": True}),
    "upgrade": Scenario([Upgrade], {"release": LAST}),
}
# A workload meets the others if it names them.
SCENARIOS = COMMON | {
    "healthy": Scenario([]),
    "roles": Scenario(
        [partial(RoleKills, roles=("leader", "controller", "follower", "all"))], step_s=(0.05, 1.5)
    ),
    "standalone": Scenario(
        [partial(RoleKills, roles=("all", "all"))], STANDALONE, step_s=(0.05, 0.5), rounds=4
    ),
    # A stock client waits up to a minute for each of these hosts.
    "silent": Scenario([SilentHosts], NETWORK | DISKS, rounds=1),
    # A silent host without root: its kernel still accepts connections, and it returns with them.
    # A client that waits for its request timeout misses the limit.
    "frozen": Scenario([nodes("stop")], NO_WATCHDOG, progress_limit_s=20),
    "five-pause": Scenario([PauseFaults], PAUSED | FIVE_REPLICAS, AFTER_PAUSE_S, nothing_share=0),
    "five-rf5": Scenario(
        [nodes("kill", "power", "stop"), SPLITS, ResponseFaults], RELAY | DISKS | FIVE_REPLICAS
    ),
    "s3": Scenario([KILLS, BucketFaults, MoveFaults], {"bucket": "s3"}, rounds=5),
}
