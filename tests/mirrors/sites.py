"""Two standalone nodes, and a mirror between them."""

import contextlib
import json
from argparse import Namespace
from collections.abc import Iterator
from typing import Any

from kit import commands, groups, kafka, operations
from kit.checks import running
from kit.mirrors import Mirror
from kit.waiting import until

SETS = ("offsets_topic_partitions=1", "transaction_state_log_num_partitions=1", "idle=sleep",
        "group_initial_rebalance_delay_ms=0")
COMPACTED, PROMOTE = "--config=cleanup.policy=compact", ("promote", "--idle=100ms", "--yes")


@contextlib.contextmanager
def sites(args: Namespace, *sets: str, cores: int = 2) -> Iterator[tuple[Any, Any, Mirror]]:
    with (running(args, sets=SETS) as old,
          running(args, sets=[*SETS, *sets], cores=cores) as new):
        yield old, new, Mirror(new, old)
        new.stop()
        commands.verify_undamaged(args.binary, new.data_dir)


def write(node: Any, topic: str, count: int, *words: str, tail: str = "", code: int = 0) -> str:
    rows = (json.dumps({"key": str(n % 7), "value": f"{n:100}", "headers": {"h": "x"}})
            for n in range(count))
    return str(commands.output(node.binary, "produce", topic, "--json", *words, code=code,
                               address=node.address, stdin="".join(rows) + tail))


def roll_back(mirror: Mirror, *words: str, code: int = 0) -> Any:
    return json.JSONDecoder().raw_decode(mirror.run("rollback", "--json", *words, code=code))[0]


def bounds(node: Any, topic: str) -> list[int]:
    with node.connect() as link:
        return [kafka.list_offset(link, topic, 0, it) for it in (kafka.EARLIEST, kafka.LATEST)]


def metric(node: Any, name: str) -> float:
    return float(operations.total(operations.samples(operations.get(node, "/metrics"))[0],
                                  f"highwater_{name}"))


def commit(node: Any, group: str, topic: str, offset: int) -> None:
    with node.connect() as link:
        until(lambda: groups.find_coordinator_error(link, group) == 0, "a coordinator")
        until(lambda: groups.commit(link, group, topic, 0, offset) == 0, "the commit")


def committed(node: Any, group: str, topic: str) -> int:
    with node.connect() as link:
        until(lambda: groups.find_coordinator_error(link, group) == 0, "a coordinator")
        return int(groups.offset_fetch_when_loaded(link, group, topic, [0])[1].get(0, -1))
