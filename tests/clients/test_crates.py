"""The client's crates as a registry would have them. Nothing is published."""

import tarfile

import pytest

from clients import either_broker
from kit import commands, machine
from kit.binary import ROOT, target_dir
from packager import VERSION

pytestmark = [pytest.mark.gate, pytest.mark.computing, pytest.mark.timeout(3600)]

CRATES = [f"highwater-{name}" for name in
          ("base", "wire", "security", "tls", "gssapi", "http", "client")]
OPTIONAL = ("aws-lc-sys", "rustls", "libloading", "ureq", "zstd-sys")
PROGRAM = """
use highwater_client::async_api::{Client, Start};
use highwater_client::{ClientError, Codec};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), ClientError> {
    let client = Client::connect(&std::env::args().nth(1).unwrap()).await?;
    client.create_topic("t").partitions(1).if_not_exists().await?;
    for codec in [Codec::Lz4, Codec::Zstd] {
        let producer = client.producer().compression(codec).build().await?;
        match producer.send("t", "kept").await?.await {
            Ok(_) => println!("stored"),
            Err(error) => println!("{error}"),
        }
    }
    let mut consumer = client.consumer().start(Start::BEGINNING).assign_all("t").await?;
    assert_eq!(consumer.recv().await?.value(), Some(&b"kept"[..]));
    Ok(())
}
"""


def cargo(*words, cwd=ROOT):
    variables = {"CARGO_TARGET_DIR": str(target_dir() / "crates"), "CARGO_PROFILE_DEV_DEBUG": "0"}
    return commands.output("cargo", *words, cwd=cwd, environment=variables, limit_s=None)


@pytest.fixture(scope="module")
def unpacked():
    # The tests below build the packages, which is all that cargo's own verification does.
    cargo("package", "--allow-dirty", "--no-verify", *(f"--package={it}" for it in CRATES))
    with machine.directory("crates") as directory:
        for crate in CRATES:
            archive = target_dir() / "crates" / "package" / f"{crate}-{VERSION}.crate"
            with tarfile.open(archive) as files:
                files.extractall(directory, filter="data")
        yield directory


@pytest.mark.parametrize("features", ["lean", "default"])
def test_a_project_builds_from_the_packages(args, unpacked, features):
    is_lean = features == "lean"
    project = unpacked / f"uses-{features}"
    (project / "src").mkdir(parents=True)
    (project / "src" / "main.rs").write_text(PROGRAM)
    (project / "Cargo.toml").write_text("\n".join([
        '[package]\nname = "outside"\nedition = "2024"\n[workspace]\n[dependencies]',
        'tokio = { version = "1", features = ["macros", "rt"] }',
        f'[dependencies.highwater-client]\nversion = "{VERSION}"\nfeatures = ["tokio"]',
        f'default-features = {"false" if is_lean else "true"}\n[patch.crates-io]',
        *(f'{it} = {{ path = "../{it}-{VERSION}" }}' for it in CRATES),
    ]))

    tree = cargo("tree", "--prefix=none", "--edges=normal", cwd=project)
    packages = {line.split()[0] for line in tree.splitlines()}
    print(f"{features}: {len(packages) - 1} packages")
    assert packages & {*OPTIONAL} == (set() if is_lean else {*OPTIONAL})

    with either_broker.highwater(args.binary) as address:
        lz4, zstd = cargo("run", "--", address, cwd=project).splitlines()
    assert lz4 == "stored"
    assert ("the feature `zstd`" if is_lean else "stored") in zstd


@pytest.mark.parametrize("feature", [
    "", "driver", "polling", "monoio", "tokio", "tls", "scram", "kerberos", "oauth", "zstd",
])
def test_each_feature_builds_alone(feature):
    cargo("clippy", "--package=highwater-client", "--no-default-features", f"--features={feature}",
          "--", "-Dwarnings")
