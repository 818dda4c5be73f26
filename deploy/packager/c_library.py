"""The C library with its header, its files for pkg-config and CMake, and its examples."""

import shutil
from pathlib import Path

from kit import commands
from kit.binary import ROOT
from kit.packages import require, run
from packager import VERSION

SOURCE = ROOT / "client" / "c"
# Cargo's name for it, and the installed one.
COMPILED, SONAME = "libhighwater_c.so", "libhighwater.so.0"
EXAMPLES = Path("share/doc/highwater/examples")
FLAGS = ("-Wall", "-Wextra", "-Werror", "-g", "-fsanitize=address,undefined")
TEMPLATES = {
    "highwater.pc": "lib/pkgconfig",
    "highwater-config.cmake": "lib/cmake/highwater",
    "highwater-config-version.cmake": "lib/cmake/highwater",
}


def stage(compiled: Path, prefix: Path) -> None:
    """Installs it below `prefix`, which can then be moved."""
    for name, directory in TEMPLATES.items():
        text = (SOURCE / "packaging" / name).read_text().replace("@VERSION@", VERSION)
        (prefix / directory).mkdir(parents=True, exist_ok=True)
        (prefix / directory / name).write_text(text)
    shutil.copytree(SOURCE / "include", prefix / "include")
    shutil.copytree(SOURCE / "examples", prefix / EXAMPLES)

    # Its symbols stay, so that an application's profile names the library's functions.
    require(objcopy="binutils")
    run(["objcopy", "--strip-debug", compiled, prefix / "lib" / SONAME])
    (prefix / "lib" / SONAME).chmod(0o644)
    (prefix / "lib" / "libhighwater.so").symlink_to(SONAME)


def compile_c(prefix: Path, source: Path, program: Path, flags: tuple[str, ...] = FLAGS) -> Path:
    """Builds a program with what pkg-config says of the library below `prefix`."""
    require(cc="gcc", **{"pkg-config": "pkgconf"})
    search = {"PKG_CONFIG_PATH": str(prefix / "lib" / "pkgconfig")}
    found = commands.output("pkg-config", "--cflags", "--libs", "highwater", environment=search)
    run(["cc", *flags, source, *found.split(), f"-Wl,-rpath,{prefix / 'lib'}", "-o", program])
    return program


def try_out(prefix: Path, work: Path, properties: str, topic: str) -> None:
    """Builds the installed examples with AddressSanitizer, and runs them on an empty topic."""
    require(cmake="cmake", make="make", **{"g++": "g++"})
    flags = [f"-DCMAKE_{language}_FLAGS={' '.join(FLAGS)}" for language in ("C", "CXX")]
    run(["cmake", "-S", prefix / EXAMPLES, "-B", work / "examples",
         f"-DCMAKE_PREFIX_PATH={prefix}", *flags])
    run(["cmake", "--build", work / "examples"])
    produce = compile_c(prefix, prefix / EXAMPLES / "produce.c", work / "produce")

    offsets = commands.output(produce, properties, topic).splitlines()
    assert offsets == [f"offset {number}" for number in range(10)], offsets
    records = commands.output(work / "examples" / "consume", properties, topic).splitlines()
    assert records == [f"{number} tick {number}" for number in range(10)], records
