"""`highwater serve --check` rejects what a node would, and changes nothing."""

import socket

import pytest

from kit import commands

pytestmark = pytest.mark.middle

MEMBER = ["--seeds=127.0.0.1", "--cluster-name=test", "--node-id=1"]
REJECTED = {
    "num_partitions": ["--set=num_partitions=0"],
    "memory": ["--set=tail_cache_mb=1000000", "--cores=4"],
    "first_user_file": ["--set=first_user_file=absent"],
    "journal_dir": ["--set=journal_dir=absent"],
    "schema_dir": ["--set=schema_dir=absent"],
    "tier_url": ["--set=tier_url=ftp://bucket"],
    "listen": ["--set=listen=127.0.0.1:port"],
    "twice": [*MEMBER, "--set=peer_address=127.0.0.1:9093", "--listen=127.0.0.1:9093"],
    "peer_tls": [*MEMBER, "--set=authorization_mode=enforce"],
    "standalone": [*MEMBER, "--set=advertise=core"],
}


@pytest.mark.parametrize("words", REJECTED)
def test_a_wrong_setting_is_rejected(args, directory, words):
    flags = REJECTED[words]
    error = commands.output(args.binary, "serve", "--check", *flags, code=1, cwd=directory)
    assert words.removesuffix("_dir") in error.splitlines()[-1]


def test_a_check_neither_writes_nor_needs_the_port(args, directory):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        listen = f"--listen=127.0.0.1:{taken.getsockname()[1]}"
        assert "valid" in commands.output(args.binary, "serve", "--check", listen, cwd=directory)
    assert list(directory.iterdir()) == []
