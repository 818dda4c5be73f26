"""A directory remembers how it was secured, and only explicit settings open it."""

from argparse import Namespace
from pathlib import Path

import pytest

from kit import commands
from kit.highwater import Highwater, refused_start
from kit.secure import SecureCluster, SecureNode, Site

pytestmark = pytest.mark.middle

OPENING = [
    "allow_anonymous=true", "authorization_mode=off", "peer_tls=off", "ops_tls=false",
    "super_users=",
]
IMAGE = {"HIGHWATER_IMAGE_LISTEN": "127.0.0.1:0"}


def secured_directory(args: Namespace, path: Path) -> tuple[Site, Path]:
    site = Site(args.binary, path / "site")
    with SecureNode(site, cores=1) as node:
        site.admin("topic", "create", "payroll")
    return site, Path(node.data_dir)


def test_a_node_without_its_file_is_refused_until_every_setting_is_explicit(
    args: Namespace, path: Path,
) -> None:
    site, data_dir = secured_directory(args, path)
    superblock = (data_dir / "superblock").read_bytes()
    refused_start(args.binary, data_dir, "was secured", "--config", environment=IMAGE)
    for omitted in OPENING:
        others = [it for it in OPENING if it != omitted]
        refused_start(args.binary, data_dir, omitted.partition("=")[0], sets=others)
    check = ("serve", "--check", "--data-dir", data_dir)
    assert "was secured" in commands.output(args.binary, *check, code=1)
    assert (data_dir / "superblock").read_bytes() == superblock, "a refused startup wrote"

    with SecureNode(site, cores=1):
        assert "payroll" in site.admin("topic", "list")

    # The directory also remembers that it was opened.
    for sets in (OPENING, []):
        with Highwater(args.binary, data_dir, cores=1, sets=sets) as node:
            assert "payroll" in commands.output(args.binary, "topic", "list", address=node.address)


def test_a_file_that_loses_one_line_is_refused(args: Namespace, path: Path) -> None:
    site, data_dir = secured_directory(args, path)
    file = site.directory / "node-1" / "highwater.toml"
    file.write_text(file.read_text().replace('authorization_mode = "enforce"\n', ""))
    words = ("serve", "--config", file, "--data-dir", data_dir)
    said = commands.output(args.binary, *words, code=1)
    assert 'omits authorization_mode = "enforce". ' in said, said


def test_the_metadata_stands_in_for_a_lost_or_corrupt_record(args: Namespace, path: Path) -> None:
    _, data_dir = secured_directory(args, path)
    (data_dir / "protections.toml").write_bytes(b"\0" * 100)
    refused_start(args.binary, data_dir, "was secured", "allow_anonymous")
    (data_dir / "protections.toml").unlink()
    refused_start(args.binary, data_dir, "was secured", "allow_anonymous")


def test_super_users_are_remembered_without_acls(args: Namespace, data_dir: Path) -> None:
    with Highwater(args.binary, data_dir, cores=1, sets=["super_users=User:admin"]) as node:
        commands.output(args.binary, "topic", "create", "t", address=node.address)
    refused_start(args.binary, data_dir, 'omits super_users = ["User:admin"]. ')
    (data_dir / "protections.toml").unlink()
    refused_start(args.binary, data_dir, "omits super_users. ")
    Highwater(args.binary, data_dir, cores=1, sets=["super_users="]).stop()


def test_a_user_does_not_prove_that_a_node_was_secured(args: Namespace, data_dir: Path) -> None:
    with Highwater(args.binary, data_dir, cores=1) as node:
        commands.output(args.binary, "user", "create", "bob", "--generate", address=node.address)
    (data_dir / "protections.toml").unlink()
    refused_start(args.binary, data_dir, "has users or ACLs, but no record", "allow_anonymous")


def test_only_an_open_node_starts_without_a_record(args: Namespace, data_dir: Path) -> None:
    Highwater(args.binary, data_dir, cores=1).stop()
    # No file can replace a directory.
    (data_dir / "protections.toml").unlink()
    (data_dir / "protections.toml").mkdir()
    refused_start(args.binary, data_dir, "cannot store", sets=["super_users=User:admin"])
    Highwater(args.binary, data_dir, cores=1).stop()


def test_no_member_starts_without_its_file(args: Namespace, path: Path) -> None:
    with SecureCluster(args.binary, path) as cluster:
        cluster.site.admin("topic", "create", "payroll")
        cluster.stop()
        for data_dir in cluster.data_dirs:
            refused_start(args.binary, data_dir, "was secured", 'peer_tls = "require"')
        cluster.start_again(list(cluster.nodes))
        assert "payroll" in cluster.site.admin("topic", "list")
