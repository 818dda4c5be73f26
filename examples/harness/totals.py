"""The check of the exactly-once examples, whose applications keep a running total per account."""

import random
from collections import defaultdict
from functools import partial

from harness.example import Example, require_equal
from harness.java import Java

INPUT, OUTPUT, GROUP = "amounts", "totals", "totals"
ACCOUNTS, AMOUNTS_PER_ROUND, KILLS = 50, 500, 2


def create_topics(example: Example) -> None:
    for topic in (INPUT, OUTPUT):
        example.client.create(topic, 3)


class Ledger:
    """Sends amounts. Every running total must appear once, and in order."""

    def __init__(self, example: Example) -> None:
        self.example, self.client, self.chance = example, example.client, random.Random(1)
        self.expected: dict[str, list[int]] = defaultdict(list)

    def send(self) -> None:
        amounts = [(f"account-{self.chance.randrange(ACCOUNTS)}", self.chance.randint(1, 1000))
                   for _ in range(AMOUNTS_PER_ROUND)]
        self.client.produce(INPUT, [(it, f"{it} {amount}") for it, amount in amounts])
        for account, amount in amounts:
            self.expected[account].append(sum(self.expected[account][-1:]) + amount)

    def wait_and_compare(self) -> int:
        count = sum(map(len, self.expected.values()))
        read = partial(self.client.read, OUTPUT, "--isolation-level=read_committed")
        self.example.wait("all is committed", lambda: len(read()) >= count)
        found = defaultdict(list)
        for record in read():
            found[record.key].append(int(str(record.value).split()[1]))
        require_equal("the running totals", found, self.expected)
        self.example.say(f"{count} running totals are correct")
        return count

    def is_in_transaction(self) -> bool:
        self.send()
        return bool(self.client.json("transaction", "list", "--topic", OUTPUT))

    def check(self, victims: list[Java]) -> None:
        """Kills each of them at work."""
        for victim in victims:
            self.send()
            self.wait_and_compare()
            self.example.wait("a transaction is open", self.is_in_transaction)
            victim.kill()
            victim.start_again()
            self.example.say(f"killed and restarted {victim.NAME}")
        self.wait_and_compare()
        for _ in self.example.rounds(3):
            self.send()
        count = self.wait_and_compare()
        aborted = len(self.client.read(OUTPUT, "--isolation-level=read_uncommitted")) - count
        self.example.say(f"read_committed has hidden {aborted} aborted records")


def check(example: Example, application: Java) -> None:
    Ledger(example).check([application] * KILLS)
