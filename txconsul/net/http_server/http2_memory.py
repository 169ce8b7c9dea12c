"""
Limits the memory that the streams of an HTTP/2 connection hold, and those of all connections of its address.

The size of a response is known only when it is made. So a long response to a C{GET} for which there is no room is
dropped at once, and made again when there is. Other requests go on meanwhile.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.net.http_server.response import BodySource

if TYPE_CHECKING:
    from txconsul.net.http_server.server import HTTPFactory

#: The bytes of requests and unsent responses that the streams of one connection hold.
HELD_BYTES_MAX = 256 << 20
#: The bytes of an address, for each connection that it may have; at least those of one connection.
ADDRESS_BYTES = HELD_BYTES_MAX // 200
#: A response that needs more than this is large. It waits when three quarters of a limit are used.
LARGE_BYTES = 1 << 16
#: Other responses wait at seven eighths. The rest is for requests, and for responses that cannot be made again.
_LARGE_SHARE, _SMALL_SHARE = 3 / 4, 7 / 8


class StreamUsage:
    """
    What the streams of a connection or of an address hold.

    @ivar of_sources: the bytes of the responses that could wait for room. The source of several counts once.
    @ivar held: all other bytes.
    """

    def __init__(self) -> None:
        self.connections = self.streams = self.held = self.of_sources = 0
        #: By the identity of each source's value: the number of its responses, and the bytes that were counted.
        self._sources: dict[int, tuple[int, int]] = {}

    def cost(self, source: BodySource) -> int:
        """Return the bytes that a response from this source would add."""
        return source.own_bytes + (0 if id(source.value) in self._sources else source.value_bytes)

    def add(self, source: BodySource) -> None:
        """Count a response. Keep its source until L{remove}."""
        self.of_sources += self.cost(source)
        count, size = self._sources.get(id(source.value), (0, source.value_bytes))
        self._sources[id(source.value)] = count + 1, size

    def remove(self, source: BodySource) -> None:
        """Stop counting a response."""
        count, size = self._sources.pop(id(source.value))
        self.of_sources -= source.own_bytes + (size if count == 1 else 0)
        if count > 1:
            self._sources[id(source.value)] = count - 1, size

    @property
    def has_sources(self) -> bool:
        """Whether any response is counted."""
        return bool(self._sources)


class ConnectionMemory:
    """The memory of one connection, which also counts for its C{address}."""

    def __init__(self, server: HTTPFactory, host: str) -> None:
        """Join the other connections of an address. @param host: empty if the client has no address."""
        self._server, self._host = server, host
        self._own = StreamUsage()
        self.address = server.http2_usage.setdefault(host, StreamUsage()) if host else StreamUsage()
        self.address.connections += 1

    def close(self) -> None:
        """Leave the address, after all memory is released. This may be called again."""
        address, self.address = self.address, StreamUsage()
        address.connections -= 1
        if not address.connections:
            self._server.http2_usage.pop(self._host, None)

    def count(self, size: int) -> None:
        """Count more bytes that only one stream holds, or with a negative size fewer."""
        self._own.held += size
        self.address.held += size

    def add(self, source: BodySource) -> None:
        """Count the source of a response."""
        self._own.add(source)
        self.address.add(source)

    def remove(self, source: BodySource) -> None:
        """Stop counting the source of a response."""
        self._own.remove(source)
        self.address.remove(source)

    def cost(self, source: BodySource) -> int:
        """Return the bytes that a response from this source would add to the connection."""
        return self._own.cost(source)

    def has_room(self, size: int) -> bool:
        """Return whether a response may hold so many bytes. The only one of a connection may, as with HTTP/1.1."""
        share = _LARGE_SHARE if size > LARGE_BYTES else _SMALL_SHARE
        return not self._own.has_sources or all(
            usage.held + usage.of_sources + size <= share * limit for usage, limit in self._limits()
        )

    @property
    def is_exceeded(self) -> bool:
        """Whether more is held than a limit allows. One huge download does not make other requests fail."""
        return any(usage.held + min(usage.of_sources, _SMALL_SHARE * limit) > limit for usage, limit in self._limits())

    def _limits(self) -> tuple[tuple[StreamUsage, int], ...]:
        own, connections_max = (self._own, HELD_BYTES_MAX), self._server.connections_per_client_max
        if connections_max <= 0:
            return (own,)
        return own, (self.address, max(connections_max * ADDRESS_BYTES, HELD_BYTES_MAX))
