"""
The base of all records: immutable msgspec structures, with wire names in Go's spelling.

A record is declared once. L{txconsul.records.codec} derives its JSON, its msgpack and its form in a snapshot from the
declaration.

Conventions: C{None} is Go's nil (for lists, maps, bytes and pointers); a field's default is Go's zero value. Durations
are int nanoseconds and times the 15 bytes of Go's C{time.MarshalBinary}, as on the wire.
"""

from __future__ import annotations

from functools import cache
from typing import Annotated

import msgspec

_CAPITALS = (
    "ACL CA CAS CPU CSR DC DNS GRPC HTTP ID IP JWT KV LAN NS OS PEM RPC SNI TCP TLS TTL UDP UI URI URL UUID VIP WAN"
)
#: Words that Go's naming keeps in capitals.
_INITIALISMS = {word.lower(): word for word in _CAPITALS.split()}
_INITIALISMS["ips"] = "IPs"
_INITIALISMS["ids"] = "IDs"


class _Mark:
    """An annotation of a field for the codecs."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __repr__(self) -> str:
        return self.name


#: Omit the field from JSON when it is empty (Go's C{omitempty} in a json tag). Go never omits a struct; a record field
#: with this mark is omitted when it equals its default.
OMIT_JSON = _Mark("OMIT_JSON")
#: Write the field's name with a small first letter in JSON. (Reading accepts any case.)
LOWER_JSON = _Mark("LOWER_JSON")
#: Never write the field to JSON or read it (Go's C{json:"-"}).
HIDE_JSON = _Mark("HIDE_JSON")
#: An C{int} field of nanoseconds. JSON output is a Go duration; input may be a duration or a number.
DURATION_TEXT = _Mark("DURATION_TEXT")
#: An C{int} field of nanoseconds. JSON output is a number; input may be a duration or a number.
DURATION_INPUT = _Mark("DURATION_INPUT")
#: Omit the field from msgpack when it is empty.
OMIT_WIRE = _Mark("OMIT_WIRE")
#: A field of a config entry that Consul 1.21 lacks. While it is empty, the entry has the same JSON, msgpack and hash
#: as there. Other values are accepted only while all servers know the field. In a request, it is OMIT_WIRE for an
#: optional number whose 0 must be sent.
NEWER = _Mark("NEWER")
#: The field exists only in JSON.
HIDE_WIRE = _Mark("HIDE_WIRE")
#: A C{bytes} field that is text in JSON, not base64: keys, which need not be UTF-8.
TEXT = _Mark("TEXT")

#: A C{bytes} field with Go's 15-byte time, which is RFC 3339 in JSON.
TIME = _Mark("TIME")
#: An C{int} field that is uint64 in Go: negative or too large JSON input is refused.
UINT = _Mark("UINT")

Text = Annotated[bytes, TEXT]
Time = Annotated[bytes, TIME]
Uint = Annotated[int, UINT]
Duration = int
DurationText = Annotated[int, DURATION_TEXT]


@cache
def wire_name(field: str) -> str:
    """
    Convert a field name to its wire name: C{node_id} is C{NodeID}.

    >>> wire_name("lock_delay"), wire_name("session_ttl"), wire_name("ip")
    ('LockDelay', 'SessionTTL', 'IP')
    """
    return "".join(_INITIALISMS.get(word, word[:1].upper() + word[1:]) for word in field.rstrip("_").split("_"))


class Record(msgspec.Struct, frozen=True, kw_only=True, rename=wire_name, gc=False, omit_defaults=True):
    """
    The base of everything that is stored or sent.

    Records are not tracked by the garbage collector (C{gc=False}), because immutable objects cannot be part of a
    reference cycle. Otherwise, with 20,000 services, a collection stops the process for 60 ms.
    """
