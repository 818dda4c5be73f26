"""Apache Kafka as a server under measurement, set up as its documentation advises.

`kit.apache_kafka` fetches it and starts it; this file has the settings.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

from kit import apache_kafka
from kit.apache_kafka import ApacheKafka
from kit.binary import ROOT

from .machine import CannotMeasure
from .processes import pinned

POM = ROOT / "tests" / "clients" / "java" / "broker-pom.xml"
# Releases with long-term support that Kafka 4 runs on; its documentation advises the newest.
JAVA_RELEASES = (25, 21, 17)
JAVA_HOMES = Path("/usr/lib/jvm")
JAVA_OPTIONS = (
    # The heap of bin/kafka-server-start.sh. A larger one would only take from the page cache.
    "-Xms1g", "-Xmx1g",
    # On one core, Java would pick another collector by itself.
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent", "-XX:MetaspaceSize=96m",
    "-XX:MinMetaspaceFreeRatio=50", "-XX:MaxMetaspaceFreeRatio=80",
)


def node_properties(cores):
    """The defaults of 3 and 8 threads are for more cores. I/O threads also wait for the disk."""
    return f"num.network.threads={cores}\nnum.io.threads={2 * cores}\n"


def java_home():
    """Where the java to use is: JAVA_HOME, else the newest release that is advised."""
    if os.environ.get("JAVA_HOME"):
        return Path(os.environ["JAVA_HOME"])
    found = {}
    for release in sorted(JAVA_HOMES.glob("*/release")):
        version = re.search(r'^JAVA_VERSION="(\d+)', release.read_text(), re.MULTILINE)
        if version and (release.parent / "bin" / "java").exists():
            found.setdefault(int(version[1]), release.parent)
    for wanted in JAVA_RELEASES:
        if wanted in found:
            return found[wanted]
    # Whatever `java` is, it is one: the script that fetches Kafka installs it.
    java = shutil.which("java")
    if java is None:
        raise CannotMeasure("no java here; set JAVA_HOME")
    return Path(java).resolve().parents[1]


def fetch():
    """Fetches Kafka, and java and Maven where they are missing."""
    try:
        apache_kafka.fetch()
    except subprocess.CalledProcessError:
        raise CannotMeasure("Apache Kafka could not be fetched; the reason is above") from None


def versions():
    """Kafka's version and java's, for the report."""
    kafka = re.search(r"<artifactId>kafka_[\d.]+</artifactId>\s*<version>(.*?)<", POM.read_text())
    java = subprocess.run(
        [java_home() / "bin" / "java", "-version"], capture_output=True, text=True, check=False
    )
    return kafka[1], java.stderr.splitlines()[1].strip()


class KafkaServer(ApacheKafka):
    """A running Kafka."""

    Failure = CannotMeasure


def environment() -> dict[str, str]:
    return {"JAVA_HOME": str(java_home()), "KAFKA_OPTS": " ".join(JAVA_OPTIONS)}


def new_node(directory, cores, more_properties="", site=None):
    """Starts a node that does not sync, on a fresh directory."""
    properties = node_properties(len(cores)) + more_properties
    shutil.rmtree(directory, ignore_errors=True)
    # As for our own broker: deleted blocks may be discarded; have that over before measuring.
    os.sync()
    return KafkaServer(directory, properties, environment(), before=pinned(cores), site=site)
