"""This machine's loopback network, with free ports in place of fixed ones."""

from __future__ import annotations

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IListeningPort, IProtocolFactory
from twisted.internet.protocol import DatagramProtocol

from txconsul.language.endpoint_strings import parse_datagrams, parse_description
from txconsul.net.direct import DirectNetwork
from txconsul.system.ports import PortReservation
from txconsul.system.reactor_types import IReactor

__all__ = ["LOOPBACK", "FreePorts"]

LOOPBACK = "127.0.0.1"


class FreePorts(DirectNetwork):
    """A request for a fixed port gets a free one instead: the same one each time, until L{close}."""

    def __init__(self, reactor: IReactor) -> None:
        super().__init__(reactor)
        self._reserved: dict[int, PortReservation] = {}
        self._waiting: dict[int, list[Deferred[int]]] = {}

    def port(self, number: int) -> int:
        """The actual port for a requested one. An actual port stands for itself."""
        if any(reservation.number == number for reservation in self._reserved.values()):
            return number
        if number not in self._reserved:
            self._reserved[number] = PortReservation(LOOPBACK)
        return self._reserved[number].number

    def close(self) -> None:
        """Release all ports."""
        for reservation in self._reserved.values():
            reservation.close()
        self._reserved.clear()

    def when_listening(self, number: int) -> Deferred[int]:
        """@return: a Deferred firing with the actual port for the requested one, when TCP listens on it."""
        waiting: Deferred[int] = Deferred()
        self._waiting.setdefault(number, []).append(waiting)
        return waiting

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        """See L{INetwork}."""
        kind, positional, named = parse_description(description)
        if kind == "unix":
            return super().listen(description, factory)
        number = int(named.get("port") or positional[0])
        actual = self.port(number)

        def on_listening(port: IListeningPort) -> IListeningPort:
            for waiting in self._waiting.pop(number, []):
                waiting.callback(actual)
            return port

        return super().listen(f"tcp:{actual}:interface={LOOPBACK}", factory).addCallback(on_listening)

    def datagrams(self, description: str, receiver: DatagramProtocol) -> Deferred[IListeningPort]:
        """See L{INetwork}."""
        number, _ = parse_datagrams(description)
        if not number:  # for outgoing datagrams
            return super().datagrams(description, receiver)
        return super().datagrams(f"udp:{self.port(number)}:interface={LOOPBACK}", receiver)
