#!/usr/bin/env python3
"""Installs the clients under test, only what is missing, into one cache directory.

    install.py rdkafka java franz-go sarama sarama-1.45 kafka-go kafkajs java-tools tools

Debian packages come by apt-get (as root or through sudo), the Java program and kafka-clients by
Maven, kafkajs by npm, the Go programs by a Go of the release that go.mod names (fetched as a module
if the one here is older), the Rust program by cargo, which must be there. A stamp per client holds
a digest of everything it was built from, so a second run does nothing. Versions are pinned in
java/pom.xml, go/*.sum, rdkafka/Cargo.lock and kafkajs/package-lock.json.
"""

import functools
import json
import os
import platform
import re
import shutil
import sys
from pathlib import Path

# Examples and benchmarks run this file as a program.
sys.path.append(str(Path(__file__).resolve().parents[1]))

from kit.packages import CACHE, apt_install, digest_of, run, say, stamped

HERE = Path(__file__).resolve().parent
# What java/pom.xml compiles for; some distributions' default is older.
JAVA_RELEASE = 25
# What kafkajs's program is written for.
NODE_RELEASE = 26

# The directory of a Go client's program, the file that pins its modules, and flags of its own. A
# go.mod has one version of a module, so an older release of a client has a file beside it.
GO_PROGRAMS = {
    "franz-go": ("franz-go", "go"),
    "sarama": ("sarama", "go"),
    "sarama-1.45": ("sarama", "sarama-1.45", "-tags=sarama_1_45"),
    "kafka-go": ("kafka-go", "go"),
}

JAVA_CLASSES = CACHE / "java" / "classes"
JAVA_LIBRARIES = CACHE / "java" / "lib"
NODE_MODULES = CACHE / "kafkajs" / "node_modules"


def java_tools():
    missing = []
    if shutil.which("javac") is None:
        missing.append("default-jdk-headless")
    if shutil.which("mvn") is None:
        missing.append("maven")
    if missing:
        apt_install(*missing)
    if javac_version() < JAVA_RELEASE:
        apt_install(f"openjdk-{JAVA_RELEASE}-jdk-headless")


def javac_version():
    """The major version: `javac 17.0.15` is 17, `javac 1.8.0_402` is 1."""
    return int(run(["javac", "-version"]).split()[-1].split(".")[0])


def java():
    java_tools()
    project = HERE / "java"
    sources = [project / "pom.xml", *sorted((project / "src").rglob("*.java"))]

    def build():
        say("Maven: kafka-clients and the Java program")
        shutil.rmtree(CACHE / "java", ignore_errors=True)
        where = f"-Dinterop.build={CACHE / 'java'}"
        run(["mvn", "-B", "-q", "-Dstyle.color=never", "-f", project / "pom.xml", where, "compile"])

    stamped("java", digest_of(*(path.read_text() for path in sources)), build)


def tools():
    """Kafka's command-line tools and what runs them; their jars come with Apache Kafka's own."""
    run([HERE / "apache-kafka", "fetch"])
    source = HERE.parent / "kafka_tools" / "ToolDriver.java"

    def build():
        classes = CACHE / "tools" / "classes"
        shutil.rmtree(classes, ignore_errors=True)
        libraries = CACHE / "apache-kafka" / "lib" / "*"
        run(["javac", "-Xlint:all", "-Werror", "-d", classes, "-cp", libraries, source])

    pom = HERE / "java" / "broker-pom.xml"
    stamped("tools", digest_of(source.read_text(), pom.read_text()), build)


def go(client):
    """One of the Go programs; the checks are the same files, and so are both saramas' programs."""
    project = HERE / "go"
    program, requirements, *more = GO_PROGRAMS[client]
    names = (f"{requirements}.mod", f"{requirements}.sum", "checks/*.go", f"{program}/*.go")
    sources = sorted(path for name in names for path in project.glob(name))

    def build():
        say(f"go build {client}")
        # -mod=readonly: what the .sum file does not pin is refused.
        words = ["build", "-mod=readonly", f"-modfile={requirements}.mod", *more]
        words += ["-o", CACHE / "go" / client, f"./{program}"]
        run([*go_command(project), *words], cwd=project)

    stamped(client, digest_of(*(path.read_text() for path in sources)), build)


def go_command(project):
    """Calls a Go of at least the release that go.mod names."""
    lines = (project / "go.mod").read_text().splitlines()
    wanted = next(line.split()[1] for line in lines if line.startswith("go "))
    if shutil.which("go") is None:
        apt_install("golang-go")
    # `go version go1.24.4 linux/amd64`; in a directory without go.mod, which it would obey.
    found = run(["go", "version"], cwd="/").split()[2].removeprefix("go")
    if numbers(found) >= numbers(wanted):
        return ["go"]
    root = CACHE / "go-toolchain" / wanted
    if not (root / "bin" / "go").exists():
        fetch_go(wanted, root)
    return ["env", f"GOROOT={root}", "GOTOOLCHAIN=local", root / "bin" / "go"]


def fetch_go(version, root):
    """Go itself as a module: any Go can fetch it, and checks it like every other module."""
    machine = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
    module = f"golang.org/toolchain@v0.0.1-go{version}.linux-{machine}"
    say(f"go mod download {module} (about 70 MB, once)")
    fetched = json.loads(run(["go", "mod", "download", "-json", module], cwd="/"))
    partial = root.with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    shutil.copytree(fetched["Dir"], partial)
    run(["chmod", "-R", "u+w", partial])
    # A module cannot hold go.mod files of others, nor mark files as executable.
    for file in partial.rglob("_go.mod"):
        file.rename(file.with_name("go.mod"))
    run(["chmod", "-R", "+x", partial / "bin", partial / "pkg" / "tool"])
    partial.rename(root)


def numbers(version):
    """`1.26rc1` is (1, 26), `1.26.0` is (1, 26, 0)."""
    return tuple(map(int, re.findall(r"\d+", version.partition("rc")[0])))


def rdkafka():
    need("cargo", "https://rustup.rs")
    compilers()
    if not (os.path.exists("/usr/include/openssl/ssl.h") and shutil.which("pkg-config")):
        apt_install("libssl-dev", "pkg-config")
    project = HERE / "rdkafka"
    sources = [project / "Cargo.toml", project / "Cargo.lock"]
    sources += sorted([*(project / "src").rglob("*.rs"), *(HERE / "rust").glob("*.rs")])

    def build():
        say("cargo build rdkafka, with librdkafka in C (minutes, once)")
        target = CACHE / "rdkafka-target"
        run(["cargo", "build", "--locked", "--release", "--target-dir", target], cwd=project)

    stamped("rdkafka", digest_of(*(path.read_text() for path in sources)), build)


def compilers():
    """For librdkafka and the codecs of kafkajs, which are C and C++."""
    if not all(map(shutil.which, ("cc", "c++", "make"))):
        apt_install("build-essential")


def kafkajs():
    if not all(map(shutil.which, ("node", "npm"))):
        apt_install("nodejs", "npm")
    found = run(["node", "--version"]).strip()
    if numbers(found)[0] < NODE_RELEASE:
        sys.exit(f"install: node is {found}, at least {NODE_RELEASE} is needed")
    project = HERE / "kafkajs"
    files = [project / name for name in ("package.json", "package-lock.json")]

    def build():
        compilers()
        say("npm ci: kafkajs and its codecs, lz4 and zstd in C++ (a minute or two, once)")
        shutil.rmtree(NODE_MODULES.parent, ignore_errors=True)
        NODE_MODULES.parent.mkdir(parents=True)
        for file in files:
            shutil.copy(file, NODE_MODULES.parent)
        # The zstd binding asks for an older C++ than the headers of today's Node are written in.
        words = ["env", "CXXFLAGS=-std=gnu++23", "npm", "ci", "--no-audit", "--no-fund"]
        run(words, cwd=NODE_MODULES.parent)

    stamped("kafkajs", digest_of(found, *(path.read_text() for path in files)), build)


def need(tool, where):
    if shutil.which(tool) is None:
        sys.exit(f"install: {tool} is missing, see {where}")


INSTALLERS = {
    "rdkafka": rdkafka,
    "java": java,
    **{client: functools.partial(go, client) for client in GO_PROGRAMS},
    "kafkajs": kafkajs,
    "java-tools": java_tools,
    "tools": tools,
}


def install(names):
    for name in names:
        INSTALLERS[name]()


if __name__ == "__main__":
    unknown = [name for name in sys.argv[1:] if name not in INSTALLERS]
    if unknown or len(sys.argv) < 2:
        sys.exit(__doc__)
    install(sys.argv[1:])
