"""kafka-transactions, and the group tools with a member of the consumer protocol."""

from typing import Any

from kafka_tools.step import Order, Start, Step, Stop, Suite

# Brokers choose producer ids and member ids, and a duration depends on the moment.
PRODUCER_IDS = (
    (r"^(\S*tx\S* 1|1 tx-one) \d+", r"\1 ID"), (r"^\d+( \d+ -?\d+ -?\d+ TIME)", r"ID\1"),
    (r"TIME \d+", "TIME N"),
)
MEMBER_IDS = ((r"(?<= )[\w-]{22}(?= )", "MEMBER"),)


def transactions(name: str, options: str, **more: Any) -> Step:
    return Step(name, f"transactions {options}", hide=PRODUCER_IDS, order=Order.SORTED, **more)


def group(name: str, options: str, **more: Any) -> Step:
    command = f"consumer-groups --group next {options}"
    return Step(name, command, hide=MEMBER_IDS, order=Order.SORTED, **more)


TRANSACTIONS = Suite("transactions", [
    Step("topic", "topics --create --topic tx-one --partitions 1", silent=True),
    Step("commit", "producer-perf-test --topic tx-one --num-records 5 --payload-monotonic "
         "--throughput -1 --transactional-id tx-one --transaction-duration-ms 60000", silent=True),
    Step("read", "console-consumer --topic tx-one --partition 0 --offset 0 --max-messages 5 "
         "--isolation-level read_committed"),
    Step("the marker has an offset", "get-offsets --topic tx-one"),
    transactions("list", "list"),
    transactions("list by pattern", "list --transactional-id-pattern tx-.*"),
    transactions("list by duration", "list --duration-filter 3600000"),
    transactions("describe", "describe --transactional-id tx-one"),
    transactions("describe an unknown id", "describe --transactional-id none", code=1),
    transactions("producers", "describe-producers --topic tx-one --partition 0"),
    transactions("hanging", "find-hanging --topic tx-one"),
    transactions("nothing to abort", "abort --topic tx-one --partition 0 --start-offset 0", code=1),
    transactions("terminate", "forceTerminateTransaction --transactionalId tx-one"),
    transactions("terminated", "describe --transactional-id tx-one"),
])

CONSUMER_PROTOCOL = Suite("consumer-protocol", [
    Step("topic", "topics --create --topic next --partitions 3", silent=True),
    Start("member", "verifiable-consumer --group-id next --topic next --group-protocol consumer",
          until='"partition":2'),
    group("offsets", "--describe"),
    group("members", "--describe --members --verbose"),
    group("state", "--describe --state --verbose"),
    Step("by type", "consumer-groups --list --type consumer --state stable"),
    group("delete with a member", "--delete"),
    Stop("the member leaves", "member", hide=((r'"partition":\d', "N"),), order=Order.SET),
    group("empty", "--describe --state"),
    group("reset", "--reset-offsets --topic next --to-earliest --execute"),
    group("delete", "--delete"),
])

SUITES = (TRANSACTIONS, CONSUMER_PROTOCOL)
