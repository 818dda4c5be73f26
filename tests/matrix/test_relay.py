"""The relay passes requests at once, and delays responses without losing them."""

import socket
import unittest

import pytest

from kit.cluster import Place
from matrix.relay import Relay

pytestmark = pytest.mark.middle

HOST = "127.0.0.1"
PRODUCE, METADATA = b"\0\0\0\2\0\0", b"\0\0\0\2\0\3"


class Delays(unittest.TestCase):
    def test_requests_pass_while_produce_responses_and_the_close_are_delayed(self):
        with (
            socket.create_server((HOST, 0)) as listener,
            Relay(HOST, [Place(HOST, listener.getsockname()[1], "")]) as relay,
            socket.create_connection((HOST, relay.ports[1]), 30) as client,
        ):
            relay.delay([1])
            with listener.accept()[0] as node:

                def exchange(request, response):
                    client.sendall(request)
                    self.assertEqual(node.recv(len(request), socket.MSG_WAITALL), request)
                    node.sendall(response)

                exchange(METADATA, b"M")
                self.assertEqual(client.recv(1), b"M")
                exchange(PRODUCE, b"A")
                exchange(PRODUCE, b"B")
            client.settimeout(0.1)
            self.assertRaises(TimeoutError, client.recv, 1)
            relay.delay([])
            client.settimeout(30)
            with client.makefile("rb") as responses:
                self.assertEqual(responses.read(), b"AB")
