"""The licence notices of everything that is linked into the binary, as one file."""

import json
import re
import subprocess
from pathlib import Path

from kit.binary import ROOT
from packager import MACHINE

NAME = "THIRD-PARTY-NOTICES"
NOTICE = re.compile(r"(?i)(licen[cs]e|copying|copyright|notice|unlicense)")
# Where a crate keeps the notice of C code that it compiles in.
BUNDLED = {"zstd-sys": "zstd/LICENSE"}
MUSL_NOTICE = Path("/usr/share/doc/musl/copyright")


def _output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout


def _linked(target: str) -> set[tuple[str, ...]]:
    """Names and versions. Build scripts and procedural macros are not linked."""
    tree = _output("cargo", "tree", "--locked", "--package", "highwater-node", "--target", target,
                   "--edges", "normal,no-proc-macro", "--prefix", "none")
    return set(re.findall(r"(?m)^(\S+) v(\S+)", tree))


def _texts(name: str, directory: Path) -> list[str]:
    files = sorted(path for path in directory.iterdir() if NOTICE.match(path.name))
    files += [directory / BUNDLED[name]] if name in BUNDLED else []
    return [path.read_text(errors="replace").strip() for path in files if path.is_file()]


def text(libc: str) -> str:
    """`libc` is gnu, which is not linked in, or musl. Equal texts stand once."""
    target = f"{MACHINE}-unknown-linux-{libc}"
    linked = _linked(target)
    metadata = _output("cargo", "metadata", "--locked", "--format-version=1",
                       f"--filter-platform={target}")
    rust = "The Rust standard library: MIT OR Apache-2.0, by The Rust Project Developers"
    listed = [rust, "uPlot: MIT, by Leon Sorokin"]
    users = {(ROOT / "engine/console/web/vendor/LICENSE").read_text().strip(): ["uPlot"]}
    for crate in json.loads(metadata)["packages"]:
        if crate["source"] is None or (crate["name"], crate["version"]) not in linked:
            continue
        title = f"{crate['name']} {crate['version']}"
        authors = f", by {', '.join(crate['authors'])}" if crate["authors"] else ""
        listed.append(f"{title}: {crate['license']}{authors}")
        for notice in _texts(crate["name"], Path(crate["manifest_path"]).parent):
            users.setdefault(notice, []).append(title)
    if libc == "musl":
        listed.append("musl: MIT")
        users[MUSL_NOTICE.read_text().strip()] = ["musl"]
    parts = ["Highwater contains the following software.\n\n" + "\n".join(listed)]
    parts += [f"Of {', '.join(titles)}:\n\n{notice}" for notice, titles in users.items()]
    return f"\n\n{'=' * 78}\n\n".join(parts) + "\n"


def write(path: Path, libc: str) -> None:
    path.write_text(text(libc))
