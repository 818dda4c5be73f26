"""Damages data directories in every way a disk, a hand or a restored backup can, and checks that a
broker started on them never answers wrongly.

Two directories are made by a real broker, with every acknowledged record and commit known: one was
stopped cleanly, one killed under load. Each case copies one, damages it, and then

  1. runs `highwater log verify` to see whether it finds the damage;
  2. starts the broker, and reads every partition from its start to its end, from single offsets
     (every batch of a damaged partition), by ListOffsets (earliest, latest, by timestamp), and
     every group's committed offsets;
  3. reads again; looks at the log, /metrics, /health, `topic describe`;
  4. appends to every partition, resends idempotent producers' last batches;
  5. stops or kills it, starts it again and reads everything once more;
  6. compares the files with what they were after the damage.

Violations:

  wrong bytes    a record whose checksum is right and whose value is not what was acknowledged
  wrong offset   an acknowledged value under another offset, or another offset for its time;
                 right in front of a record, the start of a loss that ends there is a right answer
                 too
  silent gap     an offset passed over without an error, or an end below what was acknowledged
                 without a report
  silent loss    an acknowledged record or commit neither served nor reported anywhere
  unreported     a loss that one of log, /metrics, /health and `topic describe` does not report
  unverified     in the second read, bytes answered that a client's checksum has to refuse
  overreach      an undamaged record not served, beyond the kind's stated reach: the rest of the
                 segment where no place to go on is proven, the partition where its files contradict
                 each other. What is kept back within it is counted and printed.
  offset reuse   a new record got an offset that was acknowledged before
  duplicate      a resent batch was appended a second time
  changed        bytes of a segment were cut, zeroed, changed or removed by recovery
  verify silent  something is not served, and `log verify` had found nothing
  crash          the process ended, hung or panicked, or refused to start: allowed for damage to the
                 superblock and the metadata log only, with a sentence that names file and remedy

Damage that changes nothing (a sidecar that is made anew) needs no report; all must be served then.
One loss is not a violation: where superblock, ledgers and segments are all replaced by copies of
one earlier stop, the disk has no trace of what came later. It is counted as rolled back. Where only
ledgers and segments are, the superblock shows that something is missing, not how much: that must be
reported, but offsets of lost records are given out again.

Everything is chosen by the seed, the two directories included. TEST_DAMAGE_SEEDS=10 runs the seeds
1 to 10 instead of the first.
"""

import os
import re

import pytest

# These modules register their kinds.
from damage import damage_bytes, damage_files, damage_node, damage_unreadable  # noqa: F401
from damage import damage_base
from damage.damage_case import Case
from damage.damage_kinds import KINDS
from kit import machine
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.xdist_group("damage"), pytest.mark.timeout(120)]

SEEDS = range(1, int(os.environ.get("TEST_DAMAGE_SEEDS") or 1) + 1)
BTRFS = pytest.mark.needs(needs.ROOT_USER, needs.Package("mkfs.btrfs", "btrfs-progs"))


def parameter(kind):
    marks = [BTRFS] if kind.startswith("unreadable ") else []
    return pytest.param(kind, id=re.sub(r"[^\w+-]+", "-", kind).strip("-"), marks=marks)


@pytest.fixture(scope="module", params=SEEDS)
def seed(request):
    return request.param


@pytest.fixture(scope="module")
def bases(args, seed):
    with machine.directory("damage") as root:
        yield damage_base.make(args.binary, root, seed)


@pytest.mark.parametrize("variant", ["clean", "kill"])
@pytest.mark.parametrize("kind", [parameter(kind) for kind in KINDS])
def test_damage(args, directory, bases, seed, kind, variant):
    result = Case(args.binary, bases[variant], directory / "data", kind, seed).run()
    assert not result.violations, "\n".join(map(": ".join, result.violations))
