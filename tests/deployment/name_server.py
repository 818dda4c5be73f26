"""A DNS server for the names of `Hosts`. Containers find each other through DNS, not /etc/hosts."""

import ipaddress
import socket
import socketserver
import struct
import threading

from kit.hosts import IPV6, Hosts

HEADER_BYTES = 12
TYPE_A, TYPE_AAAA = 1, 28
RESPONSE, NO_SUCH_NAME = 0x8580, 3


def answer(kind: int, address: str) -> bytes:
    """A pointer to the question's name, the type, class IN, no lifetime, and the data."""
    data = ipaddress.ip_address(address).packed
    return struct.pack(">HHHIH", 0xC000 | HEADER_BYTES, kind, 1, 0, len(data)) + data


def respond(query: bytes, hosts: Hosts) -> bytes:
    labels, at = [], HEADER_BYTES
    while length := query[at]:
        labels.append(query[at + 1:at + 1 + length].decode())
        at += 1 + length
    lines = (line.split() for line in list(hosts.lines.values()))
    found = [address for address, *names in lines if ".".join(labels) in names]
    kind = TYPE_AAAA if hosts.family == IPV6 else TYPE_A
    answers = [answer(kind, it) for it in found if int.from_bytes(query[at + 1:at + 3]) == kind]
    header = struct.pack(">HHHHH", RESPONSE | (0 if found else NO_SUCH_NAME), 1, len(answers), 0, 0)
    return query[:2] + header + query[HEADER_BYTES:at + 5] + b"".join(answers)


def start(hosts: Hosts) -> None:
    """Serves in the private network until the program ends."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            query, sender = self.request
            sender.sendto(respond(query, hosts), self.client_address)

    class Server(socketserver.UDPServer):
        address_family = socket.AF_INET6 if hosts.family == IPV6 else socket.AF_INET

    server = Server((hosts.family.gateway, 53), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
