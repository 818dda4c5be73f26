"""A broker of its own for each test: `pip install confluent-kafka`, then `python -m unittest`."""

import subprocess
import unittest

from confluent_kafka import Consumer, Producer


class WithBroker(unittest.TestCase):
    def setUp(self):
        command = ["highwater", "dev", "--port", "0", "--print-address", "--memory"]
        broker = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.addCleanup(broker.communicate)
        self.addCleanup(broker.terminate)
        self.settings = {"bootstrap.servers": broker.stdout.readline().strip()}
        self.assertTrue(self.settings["bootstrap.servers"], "highwater did not start")

    def test_a_record_comes_back(self):
        producer = Producer(self.settings)
        producer.produce("greetings", b"hello")
        self.assertEqual(producer.flush(30), 0)

        consumer = Consumer(self.settings | {"group.id": "test", "auto.offset.reset": "earliest"})
        self.addCleanup(consumer.close)
        consumer.subscribe(["greetings"])
        self.assertEqual(consumer.poll(30).value(), b"hello")
