"""The tools of share groups and Streams groups."""

from functools import partial
from typing import Any

from kit.queues import join_streams_group, streams_heartbeat
from kafka_tools.step import ByDesign, Order, Requests, Start, Step, Stop, Suite
from kafka_tools.steps_transactions import MEMBER_IDS

CONSUMER = "console-share-consumer --topic jobs --group queue"
FIELDS = "--formatter-property print.offset=true --formatter-property print.delivery=true"
START = ByDesign("Kafka's stored start offset trails the last acknowledgement; the lag is the same",
                 r"^queue jobs 0 ([0-3] 1|[0-4] 0)$")


def tool(command: str, name: str, options: str, **more: Any) -> Step:
    return Step(name, f"{command} {options}", hide=MEMBER_IDS, order=Order.SORTED, **more)


def produce(topic: str, lines: str) -> Step:
    return Step("records", f"console-producer --topic {topic}", stdin=lines, silent=True)


share = partial(tool, "share-groups --group queue")
streams = partial(tool, "streams-groups --group app")

SHARE = Suite("share-groups", [
    Step("topic", "topics --create --topic jobs --partitions 1", silent=True),
    Step("settings", "configs --alter --group queue --add-config share.auto.offset.reset=earliest"),
    produce("jobs", "a\n"),
    Step("reject", f"{CONSUMER} {FIELDS} --max-messages 1 --reject"),
    produce("jobs", "b\nc\n"),
    Step("accept", f"{CONSUMER} {FIELDS} --max-messages 2"),
    produce("jobs", "last\n"),
    share("backlog", "--describe", by_design=START),
    Start("worker", CONSUMER, until="last"),
    share("members", "--describe --members"),
    share("state", "--describe --state"),
    Step("list", "share-groups --list --state"),
    Step("among all groups", "groups --list --share"),
    share("delete with a member", "--delete"),
    Stop("the worker leaves", "worker", hide=((r"^.* Log4j shutdown hook .*\n", ""),)),
    share("empty", "--describe --state"),
    share("dry run", "--reset-offsets --topic jobs --to-latest --dry-run"),
    share("reset", "--reset-offsets --topic jobs --to-earliest --execute"),
    Step("again", f"{CONSUMER} {FIELDS} --max-messages 4"),
    share("no backlog", "--describe", by_design=START),
    share("delete offsets", "--delete-offsets --topic jobs"),
    share("without offsets", "--describe"),
    share("delete", "--delete"),
    Step("none", "share-groups --list"),
])

STREAMS = Suite("streams-groups", [
    Step("topic", "topics --create --topic app --partitions 2", silent=True),
    Requests(lambda connection: join_streams_group(connection, "app")),
    Step("list", "streams-groups --list --state"),
    Step("among all groups", "groups --list --streams"),
    streams("state", "--describe --state"),
    streams("members", "--describe --members"),
    streams("offsets", "--describe"),
    streams("delete with a member", "--delete"),
    Requests(lambda connection: streams_heartbeat(connection, "app", -1)),
    streams("empty", "--describe --state"),
    streams("reset", "--reset-offsets --input-topic app --to-earliest --execute"),
    streams("delete offsets", "--delete-offsets --input-topic app"),
    streams("delete", "--delete --delete-all-internal-topics"),
    Step("none", "streams-groups --list"),
])

SUITES = (SHARE, STREAMS)
