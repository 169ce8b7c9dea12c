"""
Checks that only connect to a port: TCP, UDP, and HTTP/2 with a ping.

Source: Consul's documentation of TCP, UDP and H2ping checks; RFC 9113, section 6.7.
"""

from __future__ import annotations

from abc import ABC, abstractmethod

from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.error import CannotListenError, DNSLookupError
from twisted.internet.interfaces import IUDPTransport
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.agent.checks.http_connection import close_first
from txconsul.errors import CallLost, PeerMisbehaved, drop_frames
from txconsul.interfaces import ICheck, INetwork
from txconsul.language.host_port import join_address, split_address
from txconsul.net.dial_errors import lookup_error
from txconsul.net.dialing import LOOPBACK, CannotDial, DialTarget, TLSOptions, dial, factory_for
from txconsul.records.health import CRITICAL, PASSING, CheckResult


@implementer(ICheck)
class _PortCheck(ABC):
    """
    @param address: C{host:port}.
    @param timeout: seconds to connect, and to wait for a response.
    @param tls: None for a check without TLS.
    """

    def __init__(self, network: INetwork, address: str, timeout: float, tls: TLSOptions | None = None) -> None:
        self._network = network
        self._address = address
        self._timeout = timeout
        self._tls = tls

    def run(self) -> Deferred[CheckResult]:
        return Deferred.fromCoroutine(self._run()).addErrback(self._on_error)

    def _on_error(self, reason: Failure) -> CheckResult:
        drop_frames(reason)
        return self._error_result(reason)

    @abstractmethod
    async def _run(self) -> CheckResult:
        """Connect once."""

    def _error_result(self, reason: Failure) -> CheckResult:
        """Convert an error of the check to a critical result."""
        return CheckResult(status=CRITICAL, output=reason.getErrorMessage())

    def stop(self) -> None:  # noqa: B027  (there is nothing to stop)
        """See L{ICheck}."""


class TCPCheck(_PortCheck):
    """The port must accept connections."""

    async def _run(self) -> CheckResult:
        try:
            host, port = split_address(self._address)
        except ValueError as error:
            return CheckResult(status=CRITICAL, output=f"dial tcp: {error}")
        target = DialTarget(host or LOOPBACK, port, self._tls)
        protocol = await dial(self._network, target, Factory.forProtocol(Protocol), self._timeout)
        assert protocol.transport is not None
        close_first(protocol.transport)
        kind = "TCP" if self._tls is None else "TCP+TLS"
        return CheckResult(status=PASSING, output=f"{kind} connect {self._address}: Success")


class H2PingCheck(_PortCheck):
    """An HTTP/2 server must respond to a ping."""

    async def _run(self) -> CheckResult:
        from txconsul.net.grpc.client import SinglePing  # most agents do not need HTTP/2

        factory = factory_for(SinglePing)
        try:
            host, port = split_address(self._address)
            client = await dial(self._network, DialTarget(host or LOOPBACK, port, self._tls), factory, self._timeout)
        except (CannotDial, PeerMisbehaved, ValueError) as error:
            drop_frames(error)
            return CheckResult(status=CRITICAL, output=f"Failed to dial to {self._address}: {error}")
        try:
            await client.ended.addTimeout(self._timeout, self._network.clock)
        except (CallLost, DeferredTimeout) as error:
            drop_frames(error)
            message = "context deadline exceeded" if isinstance(error, DeferredTimeout) else str(error)
            return CheckResult(status=CRITICAL, output=f"HTTP2 ping failed: {message}")
        finally:
            close_first(client.transport)
        return CheckResult(status=PASSING, output="HTTP2 ping was successful")


class UDPCheck(_PortCheck):
    """
    The host must not report that the port is closed.

    An empty datagram is sent. A response is passing, and so is a timeout, since many services do not respond to it.
    An ICMP message that the port is unreachable is critical.
    """

    async def _run(self) -> CheckResult:
        host, port = split_address(self._address)
        lookup = self._network.resolve(host or LOOPBACK)
        address = await lookup.addTimeout(self._timeout, self._network.clock)
        probe = _Probe(join_address(address, port))
        interface = r"\:\:" if ":" in address else "0.0.0.0"
        local_port = await self._network.datagrams(f"udp:0:interface={interface}", probe)
        try:
            probe.transport.connect(address, port)
            probe.transport.write(b"", None)
            await probe.response.addTimeout(self._timeout, self._network.clock)
        except DeferredTimeout:
            pass
        finally:
            probe.response.addErrback(lambda _: None)  # errors after the end are irrelevant
            local_port.stopListening()
        return CheckResult(status=PASSING, output=f"UDP connect {self._address}: Success")

    def _error_result(self, reason: Failure) -> CheckResult:
        if reason.check(DNSLookupError):
            message = f"dial udp: {lookup_error(reason.value, self._address)}"
        elif reason.check(DeferredTimeout):
            message = f"dial udp: lookup {self._address}: i/o timeout"
        elif reason.check(ValueError):
            message = f"dial udp: {reason.getErrorMessage()}"
        else:
            reason.trap(CannotDial, CannotListenError)
            message = reason.getErrorMessage()
        return CheckResult(status=CRITICAL, output=message)


class _Probe(DatagramProtocol):
    """Waits for a datagram, or for the ICMP message that the port is closed."""

    noisy = False
    transport: IUDPTransport

    def __init__(self, target: str) -> None:
        self._target = target
        self.response: Deferred[None] = Deferred()

    def datagramReceived(self, datagram: bytes, addr: object) -> None:
        if not self.response.called:
            self.response.callback(None)

    def connectionRefused(self) -> None:
        if not self.response.called:
            self.response.errback(CannotDial(f"read udp {self._target}: read: connection refused"))

    def stopProtocol(self) -> None:
        self.connectionRefused()
