"""C{After} in a page of keys: the last key, in a form that JSON can hold."""

from __future__ import annotations

import re

#: Begins a cursor that has the key in hex.
MARKER = "~hex~"
_ENCODED = re.compile(f"{MARKER}((?:[0-9a-f]{{2}})+)")


def cursor_of(key: bytes) -> str:
    """
    Return the key itself as its cursor, unless it is not UTF-8 or begins with L{MARKER}.

    >>> cursor_of(b"a/b"), cursor_of(b"a\\xff"), cursor_of(b"~hex~")
    ('a/b', '~hex~61ff', '~hex~7e6865787e')
    """
    text = key.decode("utf-8", "replace")
    return text if text.encode() == key and not text.startswith(MARKER) else MARKER + key.hex()


def key_of(cursor: str) -> bytes:
    """Return the key of a cursor. Any other text is taken for a key, whose surrogates stand for bytes."""
    encoded = _ENCODED.fullmatch(cursor)
    return bytes.fromhex(encoded[1]) if encoded else cursor.encode("utf-8", "surrogateescape")


def escaped(key: str) -> str:
    """Return a key as the parameter C{after}. A URL can have any bytes, so only a key with L{MARKER} is changed."""
    return cursor_of(key.encode("utf-8", "surrogateescape")) if key.startswith(MARKER) else key
