"""A DNS server for the names of `Hosts`. Containers find each other through DNS, not /etc/hosts."""

import socket
import socketserver
import struct
import threading

from kit.hosts import SUBNET, Hosts

ADDRESS = f"{SUBNET}.1"
HEADER_BYTES = 12
TYPE_A = b"\0\1"
RESPONSE, NO_SUCH_NAME = 0x8580, 3
# A pointer to the question's name, type A, class IN, no lifetime, and four bytes of data.
ANSWER = struct.pack(">HHHIH", 0xC000 | HEADER_BYTES, 1, 1, 0, 4)


def respond(query: bytes, hosts: Hosts) -> bytes:
    labels, at = [], HEADER_BYTES
    while length := query[at]:
        labels.append(query[at + 1:at + 1 + length].decode())
        at += 1 + length
    lines = (line.split() for line in list(hosts.lines.values()))
    found = [address for address, *names in lines if ".".join(labels) in names]
    answers = [ANSWER + socket.inet_aton(it) for it in found if query[at + 1:at + 3] == TYPE_A]
    header = struct.pack(">HHHHH", RESPONSE | (0 if found else NO_SUCH_NAME), 1, len(answers), 0, 0)
    return query[:2] + header + query[HEADER_BYTES:at + 5] + b"".join(answers)


def start(hosts: Hosts) -> None:
    """Serves in the private network until the program ends."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            query, sender = self.request
            sender.sendto(respond(query, hosts), self.client_address)

    server = socketserver.UDPServer((ADDRESS, 53), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
