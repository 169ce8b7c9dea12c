"""Closes a proxy's connections to upstreams when the old roots that have verified them are dropped."""

from __future__ import annotations

from weakref import WeakKeyDictionary

from txconsul.cli.proxy.relay import RelayProtocol


class UpstreamConnections:
    """The connections to the instances of all upstreams, including upstreams that the proxy no longer has."""

    def __init__(self) -> None:
        self._closing_marks: WeakKeyDictionary[RelayProtocol, int] = WeakKeyDictionary()
        self._present_mark = 0

    def add(self, relay: RelayProtocol, closing_mark: int) -> None:
        """Note a connection, with the closing mark of the roots that have verified it. Close it if they are dropped."""
        if closing_mark < self._present_mark:
            relay.transport.abortConnection()
        else:
            self._closing_marks[relay] = closing_mark

    def close_before(self, closing_mark: int) -> None:
        """Close the connections that have a lower closing mark."""
        if closing_mark == self._present_mark:
            return
        self._present_mark = closing_mark
        for relay in [relay for relay, mark in self._closing_marks.items() if mark < closing_mark]:
            del self._closing_marks[relay]
            relay.transport.abortConnection()
