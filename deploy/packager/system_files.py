"""The files that the image takes from this machine's Debian packages: libraries and CAs."""

import re
import shutil
from pathlib import Path

from kit.packages import require, run

CA_BUNDLE = "etc/ssl/certs/ca-certificates.crt"
# Not this machine's own bundle, which also has the CAs that its administrator has added.
PUBLIC_CAS = Path("/usr/share/ca-certificates/mozilla")
PACKAGES = ("libc6", "libgcc-s1", "ca-certificates")
# Before 2.34, glibc loads these to resolve host names.
RESOLVERS = ("libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2")


def libraries(program: Path) -> list[Path]:
    """By the paths under which the image's loader finds them."""
    listed = run(["ldd", program])
    linked = {name: Path(path) for name, path in re.findall(r"(\S+) => (/\S+)", listed)}
    loaders = map(Path, re.findall(r"^\s*(/\S+) \(0x", listed, re.MULTILINE))

    # Debian's libraries are beside its libc. This machine may prefer the libgcc of another
    # compiler, from a directory that the image does not search.
    beside_libc = linked["libc.so.6"].with_name
    resolvers = filter(Path.exists, map(beside_libc, RESOLVERS))
    return [*loaders, *map(beside_libc, linked), *resolvers]


def add(program: Path, root: Path) -> None:
    require(**{"update-ca-certificates": "ca-certificates"})

    def place(path: Path | str) -> Path:
        target = root / str(path).lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        return target

    for library in libraries(program):
        shutil.copy(library, place(library))
    certificates = [it.read_text().strip() + "\n" for it in sorted(PUBLIC_CAS.glob("*.crt"))]
    if not certificates:
        raise RuntimeError(f"{PUBLIC_CAS} has no certificates; reinstall ca-certificates")
    place(CA_BUNDLE).write_text("".join(certificates))
    place("etc/nsswitch.conf").write_text("hosts: files dns\n")
    # Vulnerability scanners read the versions from these files.
    shutil.copy("/etc/os-release", place("etc/os-release"))
    architecture = run(["dpkg", "--print-architecture"]).strip()
    for package in PACKAGES:
        name = package if package == "ca-certificates" else f"{package}:{architecture}"
        place(f"var/lib/dpkg/status.d/{package}").write_text(run(["dpkg-query", "--status", name]))
        notice = f"/usr/share/doc/{package}/copyright"
        shutil.copy(notice, place(notice))
    # The notices refer to these texts.
    shutil.copytree("/usr/share/common-licenses", place("usr/share/common-licenses"), symlinks=True)
