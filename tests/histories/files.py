"""Histories in files: JSON lines for everybody, EDN for Jepsen's own checkers."""

import json

from histories.logs import OF_RECORDS

# The fields whose values are keywords in EDN; all other strings are strings there, too.
KEYWORDS = ("type", "f", "process")


def parse(line):
    """An operation from its JSON, which knows no numbers as the keys of objects."""
    operation = json.loads(line)
    if operation["f"] in OF_RECORDS:
        for part in operation["value"]:
            if part[0] == "poll":
                part[1:] = [{int(key): pairs for key, pairs in one.items()} for one in part[1:]]
    return operation


def edn(value):
    """Numbers, strings, lists and dictionaries as EDN."""
    if isinstance(value, dict):
        inner = ", ".join(f"{edn_key(key)} {edn(one)}" for key, one in value.items())
        return f"{{{inner}}}"
    if isinstance(value, (list, tuple)):
        return f"[{' '.join(map(edn, value))}]"
    # Of what is left JSON and EDN write all the same but one.
    return "nil" if value is None else json.dumps(value, ensure_ascii=False)


def edn_key(key):
    return f":{key}" if isinstance(key, str) else str(key)


def operation_edn(operation):
    fields = []
    for name, value in operation.items():
        if name in KEYWORDS and isinstance(value, str):
            text = f":{value}"
        elif name == "value" and operation["f"] in OF_RECORDS:
            parts = (f"[{' '.join([f':{part}', *map(edn, rest)])}]" for part, *rest in value)
            text = f"[{' '.join(parts)}]"
        else:
            text = edn(value)
        fields.append(f":{name} {text}")
    return f"{{{', '.join(fields)}}}"


def write(history, directory):
    """history.edn and history.jsonl."""
    with (
        (directory / "history.edn").open("w", encoding="utf-8") as for_jepsen,
        (directory / "history.jsonl").open("w", encoding="utf-8") as lines,
    ):
        for operation in history:
            for_jepsen.write(operation_edn(operation) + "\n")
            lines.write(json.dumps(operation) + "\n")


def read(path):
    """All operations; a line that is still being written is none."""
    with path.open(encoding="utf-8") as lines:
        return [parse(line) for line in lines if line.endswith("\n")]


class Tail:
    """Follows a file that another process appends to."""

    def __init__(self, path):
        self.path, self.position = path, 0

    def lines(self):
        """The complete lines since the last call."""
        with self.path.open("rb") as file:
            file.seek(self.position)
            lines = file.read().split(b"\n")[:-1]
        self.position += sum(len(line) + 1 for line in lines)
        return [line.decode() for line in lines]
