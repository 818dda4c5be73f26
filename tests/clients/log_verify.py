"""Reads what the clients have stored with `highwater log verify`: a cell of the report for each.

Verify takes the directories of stopped nodes. So the clients leave their topics, the broker is
stopped first, and one run over everything is told apart by the names of the topics. What is found
elsewhere, as in the broker's own logs, is the broker's cell.
"""

import re
import subprocess
import time
from collections import defaultdict

from behaviours import LOG_VERIFY
from kit import commands

# For some hundred MiB, which are read in less than a second.
LIMIT_S = 60


def verify(broker, prefix, clients, report):
    """`prefix` begins the name of every topic of this run."""
    began, trouble = time.monotonic(), None
    nodes = []
    try:
        for data_dir in broker.data_dirs:
            nodes.append(commands.log_verify(broker.binary, data_dir, LIMIT_S))
            # 1 says that there is damage, anything else that nobody looked.
            if nodes[-1].code not in (0, 1):
                trouble = nodes[-1].said or "it crashed"
    except subprocess.TimeoutExpired as error:
        trouble = str(error)
    ms = round((time.monotonic() - began) * 1000)
    if trouble:
        report.add("broker", LOG_VERIFY, "fail", ms, trouble)
        return
    records, damages = defaultdict(int), defaultdict(list)
    # Every node of a cluster has a replica of everything.
    for one in nodes[0].told:
        if one["type"] == "partition":
            records[owner(one["directory"], prefix)] += one["records"]
    for one in (damage for node in nodes for damage in node.damages):
        what = f"{one['kind']} in {one['file']}: {one['detail']}"
        damages[owner(one["file"], prefix)].append(what)
    for client in clients:
        bad = damages.pop(client, [])
        if not records[client]:
            bad.append("it stored nothing")
        note = "; ".join(bad) or f"{records[client]} records"
        report.add(client, LOG_VERIFY, "fail" if bad else "ok", ms, note)
    elsewhere = "; ".join(what for bad in damages.values() for what in bad)
    report.add("broker", LOG_VERIFY, "fail" if elsewhere else "ok", ms, elsewhere or None)


def owner(path, prefix):
    """The client whose topic a path is in, None if it is no client's."""
    # The number says how often the client was started; it also ends the client's name.
    match = re.match(rf"topics/{prefix}-(.+?)-\d+-", path)
    return match and match[1]
