"""Prints the records of partition 0 of a topic from its beginning, a line each, until it is ended.

    librdkafka_reader.py BOOTSTRAP TOPIC RACK
"""

import sys

from confluent_kafka import Consumer, TopicPartition

POLL_S = 1


def main():
    bootstrap, topic, rack = sys.argv[1:]
    # It commits nothing, and wants a name all the same.
    settings = {"group.id": "none", "enable.auto.commit": False, "client.rack": rack}
    consumer = Consumer(settings | {"bootstrap.servers": bootstrap})
    consumer.assign([TopicPartition(topic, 0, 0)])
    while True:
        message = consumer.poll(POLL_S)
        if message is not None and message.error():
            print(message.error(), file=sys.stderr)
        elif message is not None:
            print(message.value().decode(), flush=True)


if __name__ == "__main__":
    main()
