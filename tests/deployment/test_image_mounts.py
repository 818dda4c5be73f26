"""What a node with the variables of the image makes of its mounts. No container runs here."""

import pytest

from kit import commands
from kit.seeded import Node
from packager import image

pytestmark = pytest.mark.middle

LOGIN = ["--set=listener.OWN.address=127.0.0.1:0", "--set=listener.OWN.protocol=SASL_PLAINTEXT"]
MEMBER = ["--seeds=127.0.0.1,127.0.0.2,127.0.0.3", "--cluster-name=test"]


@pytest.fixture
def mount(directory):
    return directory / "etc"


@pytest.fixture
def variables(directory, mount):
    return image.ENVIRONMENT | {
        "HIGHWATER_IMAGE_CONFIG": str(mount / "highwater.toml"),
        "HIGHWATER_IMAGE_DATA_DIR": str(directory / "volume"),
        "HIGHWATER_CORES": "1",
    }


@pytest.fixture
def check(args, variables):
    def run(*flags, code=0, **added):
        environment = variables | added
        return commands.output(args.binary, "serve", "--check", *flags, code=code,
                               environment=environment)
    return run


def fill(mount, files):
    mount.mkdir()
    for name, text in files.items():
        (mount / name).write_text(text)


def test_the_mounted_file_is_read_unless_another_is_named(check, mount):
    assert "valid" in check()
    fill(mount, {"highwater.toml": "num_partitions = 0", "other.toml": "num_partitions = 1"})
    assert f"from {mount}/highwater.toml" in check(code=1)
    assert "valid" in check(f"--config={mount}/other.toml")


@pytest.mark.parametrize("flags", [[], MEMBER], ids=["standalone", "member"])
@pytest.mark.parametrize(("names", "words"), [
    ([], "the mount is empty"),
    (["highwater.conf", "server.pem"], '"highwater.conf", "server.pem"'),
    (["node.toml"], 'ignore "node.toml"'),
])
def test_a_mount_that_the_node_would_ignore_is_rejected(check, mount, names, words, flags):
    fill(mount, dict.fromkeys(names, ""))
    assert words in check(*flags, code=1)


def test_a_broken_link_is_not_taken_for_an_absent_file(check, mount):
    fill(mount, {})
    (mount / "highwater.toml").symlink_to("absent")
    assert "does not exist" in check(*LOGIN, code=1)


def test_a_mount_of_other_files_needs_a_use_or_a_login(check, mount):
    fill(mount, {"t-value.avsc": '"string"'})
    assert "valid" in check(*LOGIN)
    assert "valid" in check(HIGHWATER_SCHEMA_DIR=str(mount))

    (mount / "node.toml").touch()
    assert "node.toml" in check(*LOGIN, code=1)
    assert "node.toml" in check(code=1, HIGHWATER_SCHEMA_DIR=str(mount))


def test_a_file_does_not_lead_away_from_the_data(args, check, variables, mount, directory):
    ports = 'listen = "127.0.0.1:0"\nops_listen = ""\n'
    elsewhere = f'{ports}data_dir = "{directory}/elsewhere"'
    fill(mount, {"highwater.toml": elsewhere})
    assert "valid" in check()

    (mount / "highwater.toml").write_text(ports)
    with Node([args.binary, "serve"], "", environment=variables) as node:
        node.logs("ready on 127.0.0.1:")
    assert (directory / "volume/superblock").exists()

    (mount / "highwater.toml").write_text(elsewhere)
    assert "has a node's data" in check(code=1)
    assert "valid" in check(HIGHWATER_DATA_DIR=f"{directory}/elsewhere")
