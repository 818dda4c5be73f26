"""What happened in one run, in the order in which the test learned of it."""

from dataclasses import dataclass, field, fields

# The writer of the records that the test itself appends.
OPERATOR = "operator"


@dataclass
class Entry:
    # Seconds since the run began, and the number of the event. The opening is 0.
    time: float = field(default=0.0, kw_only=True)
    step: int = field(default=0, kw_only=True)

    def __str__(self) -> str:
        values = (str(getattr(self, it.name)) for it in fields(self) if not it.kw_only)
        return f"{self.time:6.2f} {type(self).__name__} {' '.join(values)}"


@dataclass
class Note(Entry):
    """For the reader of a failure. The judge ignores it."""

    text: str


@dataclass
class NewLog(Entry):
    """A partition is created, or goes on after a truncation.

    Readers that start at the end are owed only the records after the first one that they read.
    """

    partition: int
    is_owed_from_start: bool


@dataclass
class Placed(Entry):
    """The readers have positions in all partitions, so they are owed every later record."""


@dataclass
class Sent(Entry):
    """A record is handed to a writer. If it `is_due`, nothing justifies its failure."""

    writer: str
    partition: int
    value: str
    is_due: bool = False


@dataclass
class Stored(Entry):
    """The offset is -1 if the writer does not know it."""

    value: str
    offset: int


@dataclass
class Failed(Entry):
    value: str
    reason: str


@dataclass
class Waived(Entry):
    """Nobody has to read these records: they are deleted, aborted or processed elsewhere."""

    values: list[str]


@dataclass
class Read(Entry):
    reader: str
    partition: int
    offset: int
    value: str


@dataclass
class Assigned(Entry):
    reader: str
    partitions: list[int]


@dataclass
class Released(Entry):
    reader: str
    partitions: list[int]


@dataclass
class Called(Entry):
    """A call with a deadline begins. `call` is "commit", "close" or the value of a record."""

    client: str
    call: str
    deadline_s: float


@dataclass
class Returned(Entry):
    client: str
    call: str


@dataclass
class Raised(Entry):
    """A client has returned an error to its application."""

    client: str
    error: str


@dataclass
class Harmless(Entry):
    """Clients wait out the rest of this event. An error would end most applications."""


@dataclass
class Recovered(Entry):
    """The cause has passed. Within the limit, newer records have to flow everywhere."""

    limit_s: float
    partitions: list[int]
    readers: list[str]
    writer: str | None


def printed(history: list[Entry]) -> str:
    """The middle of a long series of one kind is left out."""
    lines = []
    for at, entry in enumerate(history):
        neighbours = history[max(at - 6, 0) : at + 3]
        if any(type(it) is not type(entry) for it in neighbours) or isinstance(entry, Note):
            lines.append(str(entry))
        elif lines[-1:] != ["   ..."]:
            lines.append("   ...")
    return "\n".join(lines)
