"""The HTTP endpoint of a node: metrics, health, and the JSON view of itself."""

import json
import re
import urllib.error
import urllib.request
from collections import namedtuple

LIMIT_S = 10
SAMPLE = re.compile(r'^([a-z_]+)(\{(?:[a-z_]+="(?:[^"\\]|\\.)*",?)*\})? (\S+)$')

Answer = namedtuple("Answer", "status text")


def ask(broker, path):
    """The answer, whatever its status is."""
    assert broker.operations, f"no metrics address in {broker.ready_line!r}"
    request = urllib.request.Request(broker.operations + path, headers=getattr(broker, "token", {}))
    try:
        with urllib.request.urlopen(request, timeout=LIMIT_S) as response:
            return Answer(response.status, response.read().decode())
    except urllib.error.HTTPError as error:
        return Answer(error.code, error.read().decode())


def get(broker, path):
    """The text of an answer that has to be a good one."""
    status, text = ask(broker, path)
    assert status == 200, f"{path} answers {status}: {text[:500]}"
    return text


def get_json(broker, path):
    return json.loads(get(broker, path))


def samples(text):
    """Every metric by its name with labels, and the families; any other line is an error."""
    values, families = {}, {}
    for line in text.splitlines():
        if line.startswith("# TYPE "):
            _, _, name, kind = line.split(" ")
            assert name not in families, f"{name} comes twice"
            families[name] = kind
        elif not line.startswith("# HELP "):
            found = SAMPLE.match(line)
            assert found, f"no sample: {line!r}"
            key = found[1] + (found[2] or "")
            assert key not in values, f"{key} comes twice"
            values[key] = float(found[3])
    return values, families


def total(values, name):
    """The sum of a metric over its labels."""
    return sum(value for key, value in values.items() if key.partition("{")[0] == name)
