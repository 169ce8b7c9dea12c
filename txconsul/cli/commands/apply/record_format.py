"""
The format of the records in which a set remembers its last run. It is stored, and the web UI reads it too.

The set C{NAME} has one record for each kind of objects that it has had: the key C{txconsul/sets/NAME/FOLDER}. Those of
C{config}, C{policies} and C{roles} are in the primary datacenter; those of C{keys} and C{auth-methods} are beside their
objects. The key C{txconsul/sets/NAME/receipt} is no record. A record is a JSON object:

  - C{Format}: 1. A reader must not interpret another one.
  - C{KeyPrefix}: in the record of the keys, all of them start with it. Otherwise it is empty.
  - C{Count}: the number of objects.
  - C{Objects}: base64 of a zlib stream (C{deflate} for a browser's C{DecompressionStream}) of C{12 * Count} bytes.

Each object has a row of 12 bytes, and the rows are sorted by digest. The bytes are stored column by column, which
compresses well: byte C{b} of row C{r} is at C{b * Count + r}. A row has two unsigned big-endian numbers:

  - 8 bytes: its digest minus that of the row before; for the first row, its digest.
  - 4 bytes: its version, plus C{2**31} if it is pending, plus C{2**30} if it may be missing. See L{RecordedVersion}.

The digest is the first 6 bytes, big-endian, of the SHA-256 of C{TYPE:NAME} in UTF-8. C{TYPE} is C{key}, C{policy},
C{role}, C{auth-method}, or the kind of a config entry. C{NAME} is a key's whole name; other names are in lower case.

An object belongs to the set if its digest has a row, whatever its version is, unless it has the mark of another set.

>>> digest_of(("key", "shop/colour")), digest_of(("key", "shop/größe"))
(31135984248877, 204849161836697)
>>> key_prefix, versions = decode_record(
...     b'{"Format": 1, "KeyPrefix": "shop/", "Count": 2,'
...     b' "Objects": "eJxjYGBgkJkb+DfzgLvdCwPdHAYwYOcEAE/bBXc="}'
... )
>>> key_prefix, {digest: one.version for digest, one in versions.items()}
('shop/', {31135984248877: 7, 204849161836697: 9})
"""

from __future__ import annotations

import json
import struct
import zlib
from base64 import b64decode, b64encode
from collections.abc import Mapping
from hashlib import sha256
from itertools import accumulate, pairwise
from typing import NamedTuple

#: The prefix of the keys with the records of all sets.
RECORDS = "txconsul/sets/"
#: The record of so many objects is below the 512 KiB that a key may have.
OBJECTS_MAX = 45_000

_FORMAT = 1
_ROW = struct.Struct(">QI")
_PENDING = 1 << 31
_MAY_BE_MISSING = 1 << 30


class RecordedVersion(NamedTuple):
    """
    What a record has for an object.

    @ivar version: a result of L{as_version}; 0 for an object that a run is about to create.
    @ivar is_pending: a run is writing the object, or was cut off then.
    @ivar may_be_missing: that run creates or deletes it.
    """

    version: int
    is_pending: bool = False
    may_be_missing: bool = False


def receipt_key(owner: str) -> str:
    """Return the key that each transaction of a set also writes."""
    return f"{RECORDS}{owner}/receipt"


def digest_of(id: tuple[str, str]) -> int:
    """Return what stands for an object's type and name."""
    return int.from_bytes(sha256(":".join(id).encode("utf-8", "surrogatepass")).digest()[:6])


def as_version(number: int) -> int:
    """Return what stands for a checksum or an index. It is never 0, which is the version of a missing object."""
    return number % (_MAY_BE_MISSING - 1) + 1


def encode_record(key_prefix: str, versions: Mapping[int, RecordedVersion]) -> bytes:
    """Return the value of a record's key. @param versions: by digest."""
    rows = b"".join(
        _ROW.pack(digest - last, _packed(versions[digest])) for last, digest in pairwise([0, *sorted(versions)])
    )
    objects = b64encode(zlib.compress(b"".join(rows[at :: _ROW.size] for at in range(_ROW.size)))).decode()
    return json.dumps({"Format": _FORMAT, "KeyPrefix": key_prefix, "Count": len(versions), "Objects": objects}).encode()


def decode_record(value: bytes) -> tuple[str, dict[int, RecordedVersion]] | None:
    """Return the key prefix of a record, and its versions by digest; None if it is damaged, or has another format."""
    try:
        fields = json.loads(value)
        count, key_prefix, stream = fields["Count"], fields["KeyPrefix"], zlib.decompressobj()
        columns = stream.decompress(b64decode(fields["Objects"]), 2 * OBJECTS_MAX * _ROW.size)
        is_whole = stream.eof and len(columns) == count * _ROW.size and isinstance(key_prefix, str)
        if fields["Format"] != _FORMAT or not is_whole:
            return None
        rows = [_ROW.unpack(columns[at::count]) for at in range(count)]
    except ValueError, TypeError, KeyError, RecursionError, zlib.error:
        return None
    digests = accumulate(step for step, _ in rows)
    return key_prefix, {digest: _unpacked(number) for digest, (_, number) in zip(digests, rows, strict=True)}


def _packed(recorded: RecordedVersion) -> int:
    return recorded.version | _PENDING * recorded.is_pending | _MAY_BE_MISSING * recorded.may_be_missing


def _unpacked(number: int) -> RecordedVersion:
    return RecordedVersion(number % _MAY_BE_MISSING, bool(number & _PENDING), bool(number & _MAY_BE_MISSING))
