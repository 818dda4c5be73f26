"""Apache Kafka as a server under measurement, set up as its documentation advises.

`kit.apache_kafka` fetches it and starts it; what is decided here is the settings, each with its
reason, because the report prints them.
"""

import os
import re
import shutil
import subprocess
from collections import namedtuple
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
HEAP = "1g"

Setting = namedtuple("Setting", "name value why")


def java_settings():
    """What java is told, besides what runs."""
    return [
        Setting("-Xms, -Xmx", HEAP, "fixed heap of the size bin/kafka-server-start.sh gives; the "
                "6 GiB of the documentation's example would only raise Kafka's resident memory, "
                "everything else stays with the page cache"),
        Setting("-XX", "+UseG1GC", "as documented; said because java picks another collector "
                "by itself on one core"),
        Setting("-XX", "MaxGCPauseMillis=20", "as documented"),
        Setting("-XX", "InitiatingHeapOccupancyPercent=35", "as documented"),
        Setting("-XX", "+ExplicitGCInvokesConcurrent", "as documented"),
        Setting("-XX", "MetaspaceSize=96m", "as documented"),
        Setting("-XX", "MinMetaspaceFreeRatio=50", "as documented"),
        Setting("-XX", "MaxMetaspaceFreeRatio=80", "as documented"),
    ]


def node_settings(cores, flushes):
    """What is set of a broker beside identity, listeners and directory."""
    found = [
        Setting("num.network.threads", str(cores), "one for each core; the default of 3 is for "
                "more cores than the broker gets here"),
        Setting("num.io.threads", str(2 * cores), "the default of 8 likewise; more than cores, "
                "because they wait for the disk"),
    ]
    if flushes:
        found.append(Setting("log.flush.interval.messages", "1", "no record is acknowledged before "
                             "it is on the disk, as Highwater does it"))
    return found


UNCHANGED = [
    ("log.flush.interval.messages", "unset unless noted: Kafka acknowledges what is in the page "
     "cache, as its documentation recommends"),
    ("log.dirs", "a fresh directory on the filesystem that Highwater writes to"),
    ("vm.dirty_*, vm.swappiness, mount options", "the machine's, the same for both"),
    ("socket.send.buffer.bytes, socket.receive.buffer.bytes", "defaults (100 KiB): larger ones are "
     "advised between data centres"),
    ("log.segment.bytes, log.index.interval.bytes, compression.type", "defaults (1 GiB, 4 KiB, as "
     "produced)"),
    ("log4j", "errors only, on standard output: less than the distribution's INFO log files"),
]


def java_options():
    """The options of `java_settings` as words."""
    options = []
    for name, value, _why in java_settings():
        if name == "-XX":
            options.append(f"-XX:{value}")
        else:
            options += [f"{flag}{value}" for flag in name.split(", ")]
    return options


def properties_of(settings):
    """Lines of server.properties."""
    return "".join(f"{name}={value}\n" for name, value, _why in settings)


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


def new_node(directory, cores, flushes, more_properties="", site=None):
    """What starts a node on a fresh directory, as often as wanted; it takes `ready`."""
    environment = {"JAVA_HOME": str(java_home()), "KAFKA_OPTS": " ".join(java_options())}
    properties = properties_of(node_settings(len(cores), flushes)) + more_properties
    shutil.rmtree(directory, ignore_errors=True)
    # As for our own broker: deleted blocks may be discarded; have that over before measuring.
    os.sync()
    return lambda ready=None: KafkaServer(
        directory, properties, environment, ready, before=pinned(cores), site=site
    )
