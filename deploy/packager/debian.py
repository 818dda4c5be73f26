"""The Debian package of the dynamic binary and that of its debug information, and their trial.

The package depends on the C library of the machine that built it.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

from kit import machine
from kit.packages import CACHE, digest_of, require, run, stamped
from packager import ARCHITECTURE, DEBIAN, VERSION, system_files

SUITE = "bookworm"
TRIAL_S = 300
DESCRIPTION = """event-streaming broker that speaks the Kafka protocol
 Producers append records to partitioned topics, and consumers read them back by
 offset. A record acknowledged with acks=all is on disk. Needs Linux 6.1 or later."""
TRIAL_UNIT = """[Unit]
After=multi-user.target
SuccessAction=poweroff
FailureAction=poweroff
[Service]
Type=oneshot
ExecStart=/trial/under-systemd
StandardOutput=file:/trial/output
"""


def place(source, target):
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, target)


def write_package(root, output, name, **fields):
    fields = {
        "Package": name, "Version": VERSION, "Architecture": ARCHITECTURE,
        "Maintainer": os.environ.get("DEBEMAIL", "Highwater <root@localhost>"),
        "Installed-Size": run(["du", "--summarize", "--apparent-size", "-k", root]).split()[0],
        "Priority": "optional", **fields,
    }
    (root / "DEBIAN").mkdir(exist_ok=True)
    (root / "DEBIAN" / "control").write_text("".join(f"{k}: {v}\n" for k, v in fields.items()))
    package = output / f"{name}_{VERSION}_{ARCHITECTURE}.deb"
    run(["dpkg-deb", "--root-owner-group", "-Zxz", "--build", root, package])
    return package


def libraries_of(program, work):
    """As a Depends field. dpkg-shlibdeps wants to be in a source package."""
    require(**{"dpkg-shlibdeps": "dpkg-dev"})
    (work / "debian").mkdir()
    (work / "debian" / "control").touch()

    # This machine may prefer another compiler's libgcc, which belongs to no package.
    own = {f"-l{it.parent}" for it in system_files.libraries(program)}
    fields = run(["dpkg-shlibdeps", *own, "-O", program], cwd=work)
    return re.search("shlibs:Depends=(.*)", fields)[1]


def pack(built, work, output):
    """(the package, that of the debug information)"""
    root, debug_root = work / "deb", work / "dbgsym"
    shutil.copytree(built.tree, root / "usr", symlinks=True)
    place(built.tree / "share/doc/highwater/LICENSE", root / "usr/share/doc/highwater/copyright")
    place(DEBIAN / "highwater.service", root / "usr/lib/systemd/system/highwater.service")
    place(DEBIAN / "highwater.toml", root / "etc/highwater/highwater.toml")
    for script in ("postinst", "prerm"):
        place(DEBIAN / script, root / "DEBIAN" / script)
    (root / "DEBIAN" / "conffiles").write_text("/etc/highwater/highwater.toml\n")
    (root / "DEBIAN" / "triggers").write_text("activate-noawait ldconfig\n")
    build_id = built.build_id
    place(built.debug, debug_root / f"usr/lib/debug/.build-id/{build_id[:2]}/{build_id[2:]}.debug")
    return (
        write_package(root, output, "highwater", Section="net", Description=DESCRIPTION,
                      Depends=f"adduser, {libraries_of(built.program, work)}",
                      Recommends="ca-certificates"),
        write_package(debug_root, output, "highwater-dbgsym", Section="debug",
                      Description="debug information of highwater",
                      Depends=f"highwater (= {VERSION})"),
    )


def bare_system(suite: str) -> Path:
    """A tar file of a minimal Debian with systemd, which is downloaded once."""
    require(mmdebstrap="mmdebstrap", **{"systemd-nspawn": "systemd-container"})
    archive = CACHE / f"debian-{suite}.tar"
    command = ["mmdebstrap", "--variant=essential", "--include=systemd-sysv,dbus,adduser", suite]
    CACHE.mkdir(parents=True, exist_ok=True)
    stamped(archive.stem, digest_of(*command), lambda: run([*command, archive]))
    return archive


def unpack_system(suite: str, root: Path) -> None:
    root.mkdir()
    run(["tar", "--extract", "--numeric-owner", "--file", bare_system(suite), "-C", root])


def boot_command(root: Path, *options: str) -> list[str]:
    """It needs no systemd on this machine. Its filter refuses a call that real machines allow."""
    return ["env", "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1", "systemd-nspawn", "--boot",
            "--register=no", "--keep-unit", "--system-call-filter=pidfd_getfd", "--console=pipe",
            f"--directory={root}", *options]


def try_out(packages, suite):
    """Boots a bare Debian in a container and runs `under-systemd`; the seconds of the start."""
    with machine.directory("debian") as directory:
        root = directory / "root"
        unpack_system(suite, root)
        for file in (*packages, DEBIAN / "under-systemd"):
            place(file, root / "trial" / file.name)
        (root / "etc/systemd/system/trial.service").write_text(TRIAL_UNIT)
        booted = subprocess.run(
            boot_command(root, "--private-network", "--", "systemd.wants=trial.service"),
            timeout=TRIAL_S, text=True, stdin=subprocess.DEVNULL, capture_output=True, check=False,
        )
        output = root / "trial" / "output"
        told = output.read_text() if output.exists() else booted.stdout + booted.stderr
        started = re.search(r"^started in (\d+) ms\n\Z", told, re.MULTILINE)
        assert started, f"the trial under systemd failed:\n{told[-4000:]}"
    return int(started[1]) / 1000
