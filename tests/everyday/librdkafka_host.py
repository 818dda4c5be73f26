"""Hosts librdkafka's clients. `hosts.py` describes the commands and the reports."""

import functools
import logging
import os
import queue
import sys
import threading
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer

POLL_S = 0.3
Commands = queue.SimpleQueue[list[str]]

_output = threading.Lock()


def report(*words: object) -> None:
    with _output:
        print(" ".join(map(str, words)).replace("\n", " "), flush=True)


def read(name: str, topic: str, settings: dict[str, Any], commands: Commands) -> None:
    def on_change(change: str, _: Consumer, partitions: list[Any]) -> None:
        report(name, change, *(it.partition for it in partitions))

    consumer = Consumer(settings)
    consumer.subscribe([topic], on_assign=functools.partial(on_change, "assigned"),
                       on_revoke=functools.partial(on_change, "released"))
    while (command := None if commands.empty() else commands.get()) != ["close"]:
        try:
            if command:
                consumer.commit(asynchronous=False)
            elif (message := consumer.poll(POLL_S)) is None:
                continue
            elif message.error():
                report(name, "error", message.error())
            else:
                value = (message.value() or b"").decode()
                report(name, "record", message.partition(), message.offset(), value)
        except KafkaException as error:
            report(name, "error", error)
        if command:
            report(name, "committed")
    consumer.close()


def write(name: str, topic: str, settings: dict[str, Any], commands: Commands) -> None:
    def on_delivery(error: object, message: Any) -> None:
        value, offset = message.value().decode(), message.offset()
        if error:
            report(name, "failed", value, error)
        else:
            report(name, "delivered", value, -1 if offset is None else offset)

    producer = Producer(settings)
    while (command := commands.get()) != ["close"]:
        _, partition, *values = command
        for value in values:
            try:
                producer.produce(topic, value, partition=int(partition), on_delivery=on_delivery)
            except KafkaException as error:
                report(name, "failed", value, error)
        while len(producer) and commands.empty():
            producer.poll(POLL_S)


def serve(name: str, verb: str, topic: str, pairs: list[str], commands: Commands) -> None:
    settings: dict[str, Any] = dict(pair.split("=", 1) for pair in pairs)
    settings |= {"log_level": 0, "logger": logging.getLogger(name)}
    try:
        (read if verb == "read" else write)(name, topic, settings, commands)
    except (KafkaException, SystemError) as error:
        report(name, "error", error)
    report(name, "closed")


def main() -> None:
    clients: dict[str, Commands] = {}
    logging.disable()
    report("ready")
    for name, verb, *rest in map(str.split, sys.stdin):
        if verb in ("read", "write"):
            clients[name] = Commands()
            arguments = (name, verb, rest[0], rest[1:], clients[name])
            threading.Thread(target=serve, args=arguments).start()
        else:
            clients[name].put([verb, *rest])
    # Clients that have crashed may wait for ever.
    os._exit(0)


if __name__ == "__main__":
    main()
