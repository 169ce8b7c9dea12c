"""
A member's tags, encoded in memberlist's metadata.

Source: docs/internals/wire/gossip.md, section 5.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache

import msgspec

from txconsul.errors import InvalidRequest
from txconsul.records.codec import gomsgpack
from txconsul.serf.messages import BadSerfMessage

#: The size limit of memberlist's metadata.
TAGS_BYTES_MAX = 512
_MAGIC = b"\xff"
#: Decodes the usual tags, which are valid UTF-8, in a fraction of the time.
_read_texts = msgspec.msgpack.Decoder(dict[str, str]).decode


class TagsTooLong(InvalidRequest):
    """The encoded tags are too long."""


def write_tags(tags: Mapping[str, str]) -> bytes:
    """
    Encode tags. They are sorted, so that equal tags always have equal bytes.

    @raise TagsTooLong: they do not fit.
    """
    meta = _MAGIC + gomsgpack.pack(dict(sorted(tags.items())))
    if len(meta) > TAGS_BYTES_MAX:
        raise TagsTooLong(f"Encoded length of tags exceeds limit of {TAGS_BYTES_MAX} bytes")
    return meta


@lru_cache(maxsize=4096)
def read_tags(meta: bytes) -> Mapping[str, str]:
    """
    Decode a member's tags. Many members may share the result. Metadata without a tag header is the member's role, as in
    old versions.

    @raise BadSerfMessage: malformed.
    """
    if meta[:1] != _MAGIC:
        return {"role": decode_string(meta)}
    with suppress(ValueError, msgspec.DecodeError):
        return _read_texts(meta[1:])
    try:
        tags = gomsgpack.unpack(meta[1:])
    except gomsgpack.BadMessage as error:
        raise BadSerfMessage(f"tags: {error}") from None
    if tags is None:
        return {}
    if type(tags) is not dict or not all(type(text) is bytes for pair in tags.items() for text in pair):
        raise BadSerfMessage("tags are not a map of strings")
    return {decode_string(name): decode_string(value) for name, value in tags.items()}


def decode_string(data: bytes) -> str:
    """Decode a name or a tag, which need not be valid UTF-8."""
    return data.decode("utf-8", "surrogateescape")
