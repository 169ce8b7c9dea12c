"""
Changes of the encryption keys of a whole pool, by queries that every member carries out.

Source: docs/internals/wire/gossip.md, section 5 (internal queries).
"""

from __future__ import annotations

from base64 import b64encode

from txconsul.serf.messages import BadSerfMessage, KeyMessage, KeyResponse, read, write
from txconsul.swim.keyring import BadKey, Keyring

INSTALL = "_serf_install-key"
USE = "_serf_use-key"
REMOVE = "_serf_remove-key"
LIST = "_serf_list-keys"

_NO_RING = "No keyring to modify (encryption not enabled)"
_EMPTY_RING = "Keyring is empty (encryption not enabled)"


def carry_out(name: str, payload: bytes, ring: Keyring | None) -> KeyResponse:
    """
    Carry out a key operation. If the result reports success, the keyring must be saved.

    @param name: L{INSTALL}, L{USE} or L{REMOVE}.
    """
    if ring is None:
        return KeyResponse(message=_NO_RING)
    try:
        key = read(KeyMessage, payload).key or b""
        {INSTALL: ring.install, USE: ring.use, REMOVE: ring.remove}[name](key)
    except (BadSerfMessage, BadKey) as error:
        return KeyResponse(message=str(error))
    return KeyResponse(result=True)


def request(operation: str, key: bytes) -> bytes:
    """
    The payload of a query for an operation.

    @param operation: one of the constants of this module.
    """
    return write(KeyMessage(key=key))


def list_keys(ring: Keyring | None) -> KeyResponse:
    """List the keys of this node."""
    if ring is None:
        return KeyResponse(message=_EMPTY_RING)
    keys = tuple([b64encode(key).decode() for key in ring.keys])
    return KeyResponse(keys=keys, primary_key=b64encode(ring.primary).decode(), result=True)


def truncate_keys(response: KeyResponse, keys: int) -> KeyResponse:
    """Truncate a list of keys so that it fits into a response."""
    total = len(response.keys or ())
    return KeyResponse(
        keys=(response.keys or ())[:keys],
        message=f"truncated key list response, showing first {keys} of {total} keys",
        primary_key=response.primary_key,
        result=response.result,
    )


class KeyResults:
    """
    The combined responses of a pool's members to a key query.

    @ivar members: the number of members.
    @ivar responses: how many have responded.
    @ivar errors: how many failed.
    @ivar messages: the messages of members, by name.
    @ivar keys: on how many members each key is installed, base64.
    @ivar primary_keys: on how many members each key is the primary one.
    """

    def __init__(self, members: int) -> None:
        self.members = members
        self.responses = 0
        self.errors = 0
        self.messages: dict[str, str] = {}
        self.keys: dict[str, int] = {}
        self.primary_keys: dict[str, int] = {}
        self._rings: dict[frozenset[str], list[str]] = {}

    def add(self, sender: str, payload: bytes) -> None:
        """Add a member's response."""
        self.responses += 1
        try:
            response = read(KeyResponse, payload)
        except BadSerfMessage:
            self.messages[sender] = f"Invalid key query response type: {list(payload[:1])}"
            self.errors += 1
            return
        if not response.result:
            self.errors += 1
        if response.message or not response.result:
            self.messages[sender] = response.message
        elif response.keys:
            self._rings.setdefault(frozenset(response.keys), []).append(sender)
        for key in response.keys or ():
            self.keys[key] = self.keys.get(key, 0) + 1
        if response.primary_key:
            self.primary_keys[response.primary_key] = self.primary_keys.get(response.primary_key, 0) + 1

    def lacking_keys(self) -> list[str]:
        """The members that lack a key which another one has. Truncated lists are not compared."""
        return [name for ring, names in self._rings.items() if len(ring) < len(self.keys) for name in names]

    @property
    def problem(self) -> str:
        """Why the operation did not succeed on all members; empty if it did."""
        if self.errors:
            return f"{self.errors}/{self.members} nodes reported failure"
        if self.responses < self.members:
            return f"{self.responses}/{self.members} nodes reported success"
        return ""
