"""Records with each type of field that a filter can select."""

from typing import Any

from txconsul.records.base import Record, Text, Time, Uint


class Address(Record, frozen=True):
    """A record in a map."""

    address: str = ""
    port: int = 0


class Check(Record, frozen=True):
    """A record in a list."""

    status: str = ""
    tags: tuple[str, ...] | None = None


class Weights(Record, frozen=True):
    """An optional record."""

    passing: int = 0


class Row(Record, frozen=True):
    """One field of each type."""

    name: str = ""
    key: Text = b""
    port: int = 0
    big: Uint = 0
    share: float = 0.0
    on: bool = False
    tags: tuple[str, ...] | None = None
    ports: tuple[int, ...] | None = None
    meta: dict[str, str] | None = None
    addresses: dict[str, Address] | None = None
    lists: dict[str, tuple[str, ...] | None] | None = None
    weights: Weights | None = None
    checks: tuple[Check, ...] | None = None
    raw: bytes | None = None
    at: Time = b""
    config: dict[str, Any] | None = None
    anything: Any = None
    create_index: Uint = 0


FULL = Row(
    name="web",
    key=b"a/b",
    port=80,
    big=2**64 - 1,
    share=0.5,
    on=True,
    tags=("blue", "v2"),
    ports=(80, 81),
    meta={"zone": "north", "os.name": "linux", "empty": ""},
    addresses={"lan": Address(address="10.0.0.1", port=8001)},
    lists={"X": ("a", "b")},
    weights=Weights(passing=4),
    checks=(Check(status="passing", tags=("a",)), Check(status="warning")),
    raw=b"\x01\x02",
    config={"a": 1},
)
EMPTY = Row()
