#!/usr/bin/env python3
"""Asks a broker which requests it serves. Used to wait for a broker, and to say why a client leaves
something out when the broker lacks a request that client insists on.

    api_versions.py HOST:PORT        prints one line "key min max" per request
"""

import struct
import sys

from kit import commands, kafka, logins
from kit.connection import Connection
from kit.secure_clients import properties


def api_versions(bootstrap, timeout_s=5.0):
    """Returns {api key: (lowest version, highest version)}; raises OSError or ValueError.

    Of several nodes, with commas between them, the first that answers is asked.
    """
    first, _, others = bootstrap.partition(",")
    try:
        return versions_of(first, timeout_s)
    except (OSError, ValueError):
        if not others:
            raise
    return api_versions(others, timeout_s)


def connect(address: str, timeout_s: float) -> Connection:
    if not commands.is_secure(address):
        return Connection.to(address, timeout_s)
    settings = properties("KCAT_CONFIG")
    context = logins.tls_context(settings["ssl.ca.location"], settings.get("ssl.key.location"))
    return logins.connect(address, context)


def versions_of(address, timeout_s):
    with connect(address, timeout_s) as connection:
        try:
            return kafka.api_versions(connection)
        except (AssertionError, struct.error) as strange:
            raise ValueError(f"a strange answer: {strange}") from None


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    for api_key, (low, high) in sorted(api_versions(sys.argv[1]).items()):
        print(api_key, low, high)
