"""Fetches the jars of pom.xml, and runs Java programs with them."""

import json
import shutil
import urllib.error
import urllib.request
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from kit import packages
from kit.binary import ROOT
from kit.server import Server

POM = ROOT / "examples" / "pom.xml"
LOGGING = Path(__file__).with_name("log4j2.xml")
JARS = packages.CACHE / "examples"
# The programs are short-lived and share the machine with the brokers.
JVM_OPTIONS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
HTTP_TIMEOUT_S = 30


def fetch(pom: Path = POM) -> Path:
    """Installs a JDK and Maven if they are missing, and returns the directory with the jars."""
    packages.run([ROOT / "tests" / "clients" / "install.py", "java-tools"])
    jars: Path = packages.CACHE / pom.parent.name

    def download() -> None:
        packages.say(f"Maven: the dependencies of {pom.relative_to(ROOT)} into {jars}")
        shutil.rmtree(jars, ignore_errors=True)
        packages.run([
            "mvn", "-B", "-q", "-Dstyle.color=never", "-f", pom, "dependency:copy-dependencies",
            "-DincludeScope=runtime", f"-DoutputDirectory={jars}",
        ])

    packages.stamped(jars.name, packages.digest_of(pom.read_text()), download)
    return jars


def configure(template: Path, directory: Path, overrides: Mapping[str, object]) -> Path:
    """Copies a properties file into the directory and appends overrides; the last value wins."""
    copy = directory / template.name
    lines = "".join(f"{key}={value}\n" for key, value in overrides.items())
    copy.write_text(f"{template.read_text()}\n{lines}")
    return copy


def http(method: str, url: str, body: object = None) -> Any:
    """Sends a JSON request and returns the JSON response. Raises OSError for an error status."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
    # The programs are local, so a proxy of the environment does not apply.
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(request, timeout=HTTP_TIMEOUT_S) as response:
            return json.loads(response.read() or "null")
    except urllib.error.HTTPError as error:
        raise OSError(f"{method} {url}: {error.code} {error.read().decode()}") from None


class Java(Server):
    """A running main class or source file. Its log and temporary files are in `directory`."""

    # The JVM exits with 143 after SIGTERM.
    CODES = (0, 143)

    def __init__(self, name: str, directory: Path, *arguments: object) -> None:
        self.NAME = name
        self.command = [
            "java", "-Xmx384m", *JVM_OPTIONS, f"-Djava.io.tmpdir={directory}",
            f"-Dlog4j2.configurationFile={LOGGING}", f"-Dexample.log={directory / 'java.log'}",
            "-cp", JARS / "*", *arguments,
        ]
        super().__init__(self.command, ready=lambda _: None)

    def start_again(self) -> None:
        self.start(self.command)
