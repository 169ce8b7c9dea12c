"""
The keyring file: a JSON list of keys in base64, the primary one first.

Source: Serf's documentation of its keyring file.
"""

from __future__ import annotations

from base64 import b64decode, b64encode

import msgspec

from txconsul.swim.keyring import BadKey, Keyring

#: The size limit. Each undecryptable message is tried with every key, so a real keyring is short.
KEYRING_BYTES_MAX = 64 * 1024


def read_keyring(data: bytes) -> Keyring:
    """
    Decode a keyring file.

    @raise BadKey: it has no keys, or an invalid one. The message does not contain the key.
    """
    if len(data) > KEYRING_BYTES_MAX:
        raise BadKey(f"a keyring has at most {KEYRING_BYTES_MAX} bytes")
    try:
        texts = msgspec.json.decode(data, type=list[str])
    except msgspec.MsgspecError, ValueError:
        raise BadKey("not a JSON list of keys in base64") from None
    if not texts:
        raise BadKey("no keys")
    keys = []
    for number, text in enumerate(texts, 1):
        try:
            key = b64decode(text, validate=True)
            Keyring([key])
        except (BadKey, ValueError) as error:
            why = error if isinstance(error, BadKey) else "not base64"
            raise BadKey(f"key {number} of {len(texts)}: {why}") from None
        keys.append(key)
    return Keyring(keys)


def write_keyring(ring: Keyring) -> bytes:
    """Encode a keyring file, with Serf's layout."""
    return msgspec.json.format(msgspec.json.encode([b64encode(key).decode() for key in ring.keys]), indent=2)
