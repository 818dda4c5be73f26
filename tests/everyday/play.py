"""Plays many scripts at once on one cluster, each with every client, and compares the results."""

import contextlib
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from everyday import cluster, events, history, judge, truncation
from everyday.hosts import OURS, STOCK, Host
from everyday.run import Run, Stalled
from everyday.script import Script

# Runs mostly wait. This many keep two cores about half busy.
RUNS_AT_ONCE = 160
# On a busy machine an opening takes longer, so that this limit lets fewer runs go on at once.
_openings = threading.Semaphore(16)


def _in_each(runs: Sequence[Run], work: Callable[[Run], None]) -> None:
    def guarded(run: Run) -> None:
        try:
            if not run.is_stalled:
                work(run)
        except Stalled:
            run.is_stalled = True
            run.close()
        except Exception as error:
            error.add_note(f"{run.client}, {run.script}\n{history.printed(run.history)}")
            raise

    with ThreadPoolExecutor(RUNS_AT_ONCE) as pool:
        list(pool.map(guarded, runs))


def _advance(run: Run) -> None:
    """Plays events up to the end, or up to a truncation, which needs the other runs."""
    for event in run.script.events[run.step :]:
        run.step += 1
        run.note(f"== {event}")
        if event.kind.name == "truncate":
            return
        if run.has_group or not event.kind.needs_group:
            getattr(events, event.kind.name)(run, event.variant)
    run.close()


def _begin(run: Run) -> None:
    if run.script.has("truncate"):
        run.replicas = [truncation.LEADER, truncation.FOLLOWER]
    elif run.script.has("silent_leader"):
        # The coordinator cannot move for one run, so it must not be on the silent host.
        coordinator = run.site.coordinator(run.topic)
        run.replicas = [node for node in cluster.NODE_IDS if node != coordinator]
    with _openings:
        run.open()
    _advance(run)


def _plays(client: str, script: Script) -> bool:
    if client == "polling":
        return not all(it.kind.needs_group for it in script.events)
    return client in OURS or script.is_compared


@dataclass
class Result:
    """Of one script."""

    script: Script
    histories: dict[str, list[history.Entry]]
    verdicts: dict[str, judge.Verdict]

    def event_name(self, breach: judge.Breach) -> str:
        return self.script.events[breach.step - 1].kind.name if breach.step else "opening"

    def faults(self, client: str) -> list[judge.Breach]:
        """The breaches of one of our clients that the stock clients do not excuse."""
        stock = [self.verdicts[it] for it in STOCK if it in self.verdicts]
        promised = {at for at, it in enumerate(self.script.events, 1) if it.kind.is_promised}
        found = self.verdicts[client].breaches if client in self.verdicts else []
        return [it for it in found if it.step in promised or not judge.is_excused(it, stock)]


def play(broker: str, binary: Path, scripts: Sequence[Script]) -> list[Result]:
    with contextlib.ExitStack() as stack:
        hosts = [stack.enter_context(contextlib.closing(Host(it, binary))) for it in OURS + STOCK]
        site = stack.enter_context(cluster.opened(broker, binary))
        for host in hosts:
            host.check()

        runs = {
            script: [Run(site, host, script) for host in hosts if _plays(host.client, script)]
            for script in scripts
        }
        everyone = [run for script in scripts for run in runs[script]]
        _in_each([run for run in everyone if not run.script.has("truncate")], _begin)
        if together := [run for run in everyone if run.script.has("truncate")]:
            _in_each(together, _begin)
            truncation.truncate(site, lambda work: _in_each(together, work))
            _in_each(together, _advance)
        for host in hosts:
            host.check()

    return [
        Result(
            script,
            {run.client: run.history for run in runs[script]},
            {it.client: judge.Verdict(judge.breaches(it.history), it.step) for it in runs[script]},
        )
        for script in scripts
    ]


def summary(results: Sequence[Result]) -> str:
    """Every rule that any client has broken, excused or not."""
    counts = Counter(
        f"{client:<11}{result.event_name(breach):<19}{breach.rule} ({breach.side})"
        for result in results
        for client, verdict in result.verdicts.items()
        for breach in verdict.breaches
    )
    lines = (f"{count:4} {what}" for what, count in sorted(counts.items()))
    return "\n".join([f"broken rules in {len(results)} scripts:", *lines])


def failure(results: Sequence[Result], histories_max: int = 3) -> str:
    """Empty if our clients have no fault. Otherwise each fault, and the first histories."""
    faults, histories = [], []
    for result in results:
        for client in OURS:
            found = result.faults(client)
            faults += [
                f"{client} breaks '{it.rule}' in {result.event_name(it)}: {it.detail}; "
                f"{result.script}"
                for it in found
            ]
            if found:
                printed = history.printed(result.histories[client])
                histories.append(f"\n{client}, {result.script}\n{printed}")
    return "\n".join(faults + histories[:histories_max])
