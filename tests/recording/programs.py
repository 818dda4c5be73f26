"""The programs that record histories, made ready when somebody wants them."""

import functools
import itertools
import shutil
from pathlib import Path

from kit import apache_kafka, binary, environments, packages

HERE = Path(__file__).resolve().parent
# The role that only the programs of stock libraries have.
SHORT_LIVED, STOCK = "short-lived", ("librdkafka", "java")
JAVA_LIBRARIES = packages.CACHE / "apache-kafka" / "lib"
# With all of them it would spend a second on setting up a log.
JARS = ("kafka-clients-*.jar", "slf4j-api-*.jar")
JAVA_CLASSES = packages.CACHE / "recording" / "classes"
# It runs for seconds, beside a cluster on a small machine.
JAVA_OPTIONS = (
    "-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData",
    "-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote",
)


def librdkafka():
    return [environments.TESTS.install(), HERE / "librdkafka"]


def java():
    apache_kafka.fetch()
    source = HERE / "JavaClient.java"
    jars = ":".join(str(jar) for name in JARS for jar in JAVA_LIBRARIES.glob(name))

    def build():
        shutil.rmtree(JAVA_CLASSES, ignore_errors=True)
        words = ["-Xlint:all", "-Werror", "-d", JAVA_CLASSES, "-cp", jars, source]
        packages.run(["javac", *words])

    packages.stamped("recording", packages.digest_of(source.read_text(encoding="utf-8")), build)
    return ["java", *JAVA_OPTIONS, "-cp", f"{JAVA_CLASSES}:{jars}", "JavaClient"]


def highwater():
    """It is built with the Rust tests."""
    return [binary.target_dir() / "quick" / "examples" / "recording"]


# By the names that TEST_CLIENTS takes. Each is made ready once.
PROGRAMS = {
    "librdkafka": functools.cache(librdkafka), "java": functools.cache(java),
    "highwater": functools.cache(highwater),
}


def for_roles(names: list[str], roles: tuple[str, ...], seed: int) -> list[str]:
    """A program for each role. Short-lived producers are of stock libraries, which take turns;
    if there are any, the only JVM is among them."""
    if SHORT_LIVED not in roles:
        return by_turns(names, len(roles), seed)
    stock = itertools.cycle([name for name in names if name in STOCK] or STOCK[:1])
    others = iter(by_turns([name for name in names if name != "java"] or names, len(roles), seed))
    return [next(stock if role == SHORT_LIVED else others) for role in roles]


def by_turns(names, count, seed):
    """The programs of so many clients. A JVM costs as much as all the others: beside them there is
    one, in another place with each seed."""
    cheap = [name for name in names if name != "java"] or names
    chosen = [cheap[number % len(cheap)] for number in range(seed, seed + count)]
    if "java" in names:
        chosen[seed % count] = "java"
    return chosen
