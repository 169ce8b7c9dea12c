"""Compare the stored responses that different tokens got for one request. None of them may undo a newer denial."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256

from txconsul.agent.stored.response_format import has_hidden_rows, index_of, request_of, value_of

#: Stands for all values from which ACLs hid rows. They cannot be compared.
_FILTERED = b""


class _Versions:
    """
    The items of one request.

    @ivar index: the highest one that was stored since the last restore.
    @ivar by_value: by a digest of the value, the keys of the items with their indexes.
    """

    def __init__(self) -> None:
        self.index = 0
        self.by_value: dict[bytes, dict[str, int]] = {}

    def discard(self, key: str) -> None:
        """Forget the item with a key."""
        for digest, indexes in [*self.by_value.items()]:
            if indexes.pop(key, None) is not None and not indexes:
                del self.by_value[digest]


class ResponseVersions:
    """
    Finds the stored responses that become outdated when a newer response to the same request arrives.

    One request can have many stored responses, because each proxy may have a token of its own.
    """

    def __init__(self) -> None:
        """Begin with no known responses."""
        self._requests: dict[str, _Versions] = {}

    def highest_index(self, key: str) -> int:
        """
        Return the highest Raft index of any stored response to the same request as the response C{key}, with any ACL
        token. Return 0 if no index is known.
        """
        versions = self._requests.get(request_of(key))
        return 0 if versions is None else versions.index

    def add(self, key: str, data: bytes) -> None:
        """
        Remember the Raft index and a hash of C{data}, the stored response with the key C{key}. Later responses to the
        same request are compared with these.
        """
        versions = self._requests.setdefault(request_of(key), _Versions())
        versions.discard(key)
        versions.by_value.setdefault(_digest(data), {})[key] = index_of(data)
        versions.index = max(versions.index, index_of(data))

    def replace(self, key: str, data: bytes) -> list[str]:
        """
        Remember a new response, and return the keys of older stored responses that it supersedes. The caller must
        delete those responses.

        Only responses to the same request with other ACL tokens can be superseded. A response is superseded if it has a
        lower Raft index and a different value, or if it has a higher index.

        A response whose index has gone down must come from the leader, because it is taken to mean that a snapshot was
        restored.
        """
        versions = self._requests.setdefault(request_of(key), _Versions())
        versions.discard(key)
        digest, index = _digest(data), index_of(data)
        outdated = []
        for other_digest, indexes in versions.by_value.items():
            if index < versions.index:
                outdated += [name for name, other_index in indexes.items() if other_index > index]
            if other_digest != digest and _FILTERED not in (other_digest, digest):
                outdated += [name for name, other_index in indexes.items() if other_index < index]
        for name in outdated:
            versions.discard(name)
        versions.index = index
        versions.by_value.setdefault(digest, {})[key] = index
        return outdated

    def discard(self, key: str) -> None:
        """Forget the index and the digest of the stored response with a key."""
        if (versions := self._requests.get(request_of(key))) is not None:
            versions.discard(key)
            if not versions.by_value:
                del self._requests[request_of(key)]

    def keep_only(self, exists: Callable[[str], bool]) -> None:
        """Forget each response that is no longer stored. C{exists} returns whether a key is still stored."""
        keys = [key for versions in self._requests.values() for keys in versions.by_value.values() for key in keys]
        for key in keys:
            if not exists(key):
                self.discard(key)


def _digest(data: bytes) -> bytes:
    return _FILTERED if has_hidden_rows(data) else sha256(value_of(data)).digest()
