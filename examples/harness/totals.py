"""The check of the exactly-once examples, whose applications keep a running total per account."""

import random
from collections import defaultdict

from harness.example import Example, require_equal
from harness.java import Java

INPUT, OUTPUT, GROUP = "amounts", "totals", "totals"
ACCOUNTS, AMOUNTS_PER_ROUND, KILLS = 50, 500, 2


def create_topics(example: Example) -> None:
    for topic in (INPUT, OUTPUT):
        example.client.create(topic, 3)


def check(example: Example, application: Java) -> None:
    """Kills the application at work. Every running total must appear once, and in order."""
    client, chance = example.client, random.Random(1)
    expected: dict[str, list[int]] = defaultdict(list)

    def send() -> None:
        amounts = [(f"account-{chance.randrange(ACCOUNTS)}", chance.randint(1, 1000))
                   for _ in range(AMOUNTS_PER_ROUND)]
        client.produce(INPUT, [(account, f"{account} {amount}") for account, amount in amounts])
        for account, amount in amounts:
            expected[account].append(sum(expected[account][-1:]) + amount)

    def wait_and_compare() -> int:
        count, committed = sum(map(len, expected.values())), "--isolation-level=read_committed"
        example.wait("all is committed", lambda: len(client.read(OUTPUT, committed)) >= count)
        found = defaultdict(list)
        for record in client.read(OUTPUT, committed):
            found[record.key].append(int(str(record.value).split()[1]))
        require_equal("the running totals", found, expected)
        example.say(f"{count} running totals are correct")
        return count

    def is_in_transaction() -> bool:
        send()
        return bool(client.json("transaction", "list", "--topic", OUTPUT))

    for _ in range(KILLS):
        send()
        wait_and_compare()
        example.wait("a transaction is open", is_in_transaction)
        application.kill()
        application.start_again()
        example.say("killed and restarted the application")
    wait_and_compare()
    for _ in example.rounds(3):
        send()
    count = wait_and_compare()
    aborted = len(client.read(OUTPUT, "--isolation-level=read_uncommitted")) - count
    example.say(f"read_committed has hidden {aborted} aborted records")
