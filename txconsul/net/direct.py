"""
The default network, through which an agent listens and connects. It implements listeners for TCP and unix sockets, and
TCP connections to IP addresses, directly on sockets. For everything else it uses Twisted's endpoints.

The transport of each direct connection is a L{Stream}, which makes one C{recv} and at most one C{send} in a turn of the
reactor (one iteration of the event loop). Protocols are ordinary L{IProtocol}s. They also run unchanged on
L{ReactorNetwork}, the network that uses only Twisted's own transports.
"""

from __future__ import annotations

import errno
import os
import socket
import stat
import sys
from collections.abc import Mapping
from importlib import import_module
from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import (
    IAddress,
    IDelayedCall,
    IListeningPort,
    IProtocol,
    IProtocolFactory,
    IReadDescriptor,
)
from twisted.internet.protocol import DatagramProtocol
from twisted.internet.threads import deferToThreadPool
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.interfaces import INetwork
from txconsul.language.endpoint_strings import parse_datagrams, parse_description
from txconsul.net.connecting import ConnectionAttempt, parse_destination
from txconsul.net.connection_limit import LimitedFactory
from txconsul.net.datagrams import open_datagrams
from txconsul.net.host_names import NameConnector, parse_tcp
from txconsul.net.inherited import inherited_listener
from txconsul.net.listeners import BACKLOG, open_listener
from txconsul.net.lookups import SystemLookups
from txconsul.net.poller import Poller, ReactorPoller, poller_for
from txconsul.net.reactor import ReactorNetwork
from txconsul.net.stream import SocketName, Stream, address_of
from txconsul.system.reactor_types import IReactor
from txconsul.system.sockets import bind_unix

#: Connections accepted in one turn, so that many new ones do not delay existing ones.
TURN_ACCEPTS_MAX = 64
#: Seconds until the next accept after the process ran out of file descriptors, or of room to poll the port.
ACCEPT_PAUSE_SECONDS = 1.0
#: Errors of accept when the process or the system is out of resources.
_EXHAUSTED = {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}
#: The module of Twisted's endpoints. It takes 0.4 MB, so it is imported only for the first connection that needs it.
_ENDPOINTS = "twisted.internet.endpoints"

_log = Logger()


@implementer(IListeningPort, IReadDescriptor)
class DirectPort:
    """
    A listening socket. It starts and stops the factory, as Twisted's ports do.

    @param listener: a non-blocking socket that is bound and listens already.
    @param poller: watches the accepted connections, and calls them when they can read or write.
    @param unlink: the path of a unix socket, which is removed when listening ends. It is empty if there is none to
        remove.
    @ivar _open: whether the port has been started, and is not closed yet.
    @ivar _resume: the delayed call that ends a pause in accepting connections, or None if there is no pause.
    """

    def __init__(
        self, listener: socket.socket, factory: IProtocolFactory, reactor: IReactor, poller: Poller, unlink: str = ""
    ) -> None:
        self._socket = listener
        self._factory = factory
        self._reactor = reactor
        self._poller = poller
        self._unlink = unlink
        self._tcp = listener.family != socket.AF_UNIX
        self._resume: IDelayedCall | None = None
        self._open = False

    def startListening(self) -> None:
        """Start the factory, and begin to accept connections."""
        self._open = True
        self._factory.doStart()
        self._resume_accepting()  # adds this port to the reactor's readers

    def stopListening(self) -> Deferred[None]:
        """Close the listening socket at once. The connections that it has accepted stay open."""
        self.connectionLost(None)
        return succeed(None)

    def connectionLost(self, reason: Failure | None) -> None:
        """
        Close the listening socket, remove the file of a unix socket, and stop the factory. Both L{stopListening} and a
        reactor that stops call this.
        """
        if not self._open:
            return
        self._open = False
        if self._resume is not None:
            self._resume.cancel()
            self._resume = None
        self._reactor.removeReader(self)
        self._socket.close()
        if self._unlink:
            try:
                os.unlink(self._unlink)
            except OSError:
                _log.debug("socket {path} was gone already", path=self._unlink)
        self._factory.doStop()

    def getHost(self) -> IAddress:
        return address_of(self._socket.family, self._socket.getsockname())

    def fileno(self) -> int:
        """Return the socket's file descriptor, or -1 if the socket is closed."""
        return self._socket.fileno()

    def logPrefix(self) -> str:
        return type(self._factory).__name__

    def doRead(self) -> None:
        """Accept waiting connections, up to L{TURN_ACCEPTS_MAX}. The reactor calls this when the socket is readable."""
        for _ in range(TURN_ACCEPTS_MAX):
            try:
                connected, name = self._socket.accept()
            except BlockingIOError, InterruptedError:
                return
            except OSError as error:
                if error.errno in _EXHAUSTED:
                    self._pause(error)
                    return
                if not self._open:  # the error means that this port is closed
                    return
                continue  # the client has already disconnected
            self._start_connection(connected, name)
            # The factory or the new protocol may have closed this port.
            if not self._open:
                return

    def _start_connection(self, connected: socket.socket, name: SocketName) -> None:
        """
        Set the options of an accepted socket, and connect it to a new protocol. Close it if the factory refuses it.

        @param name: the client's address, as C{accept} has returned it.
        """
        try:
            connected.setblocking(False)
            if self._tcp:
                connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        except OSError:  # macOS refuses options once the client has reset the connection
            connected.close()
            return
        try:
            protocol = self._factory.buildProtocol(address_of(connected.family, name))
        except Exception:
            _log.failure("no protocol for a new connection")
            protocol = None
        if protocol is None:
            connected.close()
        else:
            Stream(connected, name, self._reactor, self._poller).start(protocol)

    def _pause(self, error: OSError) -> None:
        """
        Stop accepting connections for L{ACCEPT_PAUSE_SECONDS}, because the process or the system is out of resources.
        The socket stays readable while connections wait, so without a pause the reactor would retry in every turn.
        """
        _log.error("accepting no connections for {seconds} s: {error}", seconds=ACCEPT_PAUSE_SECONDS, error=error)
        # A LimitedFactory limits the number of its connections. Its `limit` object also counts the failures to accept.
        if isinstance(self._factory, LimitedFactory):
            self._factory.limit.count_failure(f"accept: {error.strerror}")
        self._reactor.removeReader(self)
        self._resume = self._reactor.callLater(ACCEPT_PAUSE_SECONDS, self._resume_accepting)

    def _resume_accepting(self) -> None:
        """Let the reactor watch the listening socket. If the kernel refuses that, try again after a pause."""
        self._resume = None
        try:
            self._reactor.addReader(self)
        except OSError as error:  # the kernel refuses to watch the socket
            self._pause(error)


def _required_argument(name: str, positional: list[str], named: dict[str, str]) -> str:
    """
    Return an argument of an endpoint string, which is given by name (C{tcp:port=80}) or as the first positional
    argument (C{tcp:80}).

    @raise ValueError: the argument is missing.
    """
    value = named.get(name) or (positional[0] if positional else "")
    if not value:
        raise ValueError(f"an endpoint description without {name}")
    return value


@implementer(INetwork)
class DirectNetwork:
    """
    An L{INetwork} that handles the endpoint strings C{tcp:}, C{tcp6:}, C{unix:} and C{systemd:} itself, and passes all
    others to Twisted's endpoints.

    @param reactor: an L{IReactor} whose C{seconds()} is monotonic.
    @param poller: watches the sockets of all connections, and calls them when they can read or write. By default each
        port gets a poller of its own.
    @param early: sockets that were opened before the agent's code was loaded, by endpoint string. Clients that connect
        so early then wait instead of being refused. L{listen} uses such a socket instead of opening a new one.
    @ivar _outgoing: the poller for the connections that this process opens.
    @ivar _others: the network of Twisted's endpoints, which gets the other endpoint strings, and resolves host names.
    @ivar _endpoints_are_imported: whether the module of Twisted's endpoints has been imported. To save memory, it is
        imported only for the first connection that needs it.
    """

    def __init__(
        self, reactor: Any, poller: Poller | None = None, early: Mapping[str, socket.socket] | None = None
    ) -> None:
        self.clock: IReactor = reactor
        self._early = dict(early or {})
        self._poller = poller
        # A port's poller runs only for a limited time in each turn. Outgoing connections are few, and Raft's must not
        # wait behind others, so by default the reactor watches them itself.
        self._outgoing = poller or ReactorPoller(reactor)
        self._others = ReactorNetwork(reactor, SystemLookups(reactor).resolve_all)
        self._endpoints_are_imported = _ENDPOINTS in sys.modules

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        """Listen on a server endpoint string such as C{tcp:8500}, and return a Deferred of the port."""
        early = self._early.pop(description, None)
        if early is not None:
            return succeed(self._start_port(early, factory))
        kind, positional, named = parse_description(description)
        if kind in ("tcp", "tcp6"):
            return maybeDeferred(self._listen_tcp, kind, positional, named, factory)
        if kind == "unix":
            return maybeDeferred(self._listen_unix, positional, named, factory)
        if kind == "systemd":
            # systemd has opened this socket, and has passed it to the process.
            return maybeDeferred(lambda: self._start_port(inherited_listener(named), factory))
        return self._others.listen(description, factory)

    def connect(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """
        Connect to a client endpoint string, and return a Deferred of the protocol that C{factory} has built.

        An IP address is connected to directly, and a host name is resolved first. Other kinds of endpoints go to
        Twisted.
        """
        # This is None unless the string asks for TCP to an IP address.
        destination = parse_destination(description)
        if destination is None:
            if (target := parse_tcp(description)) is not None and target.is_name:
                # NameConnector calls this method again for the name's addresses, with an IP address in the string.
                return NameConnector(target, factory, self.resolve_all(target.host), self.connect, self.clock).connected
            return self._connect_by_endpoint(description, factory)
        attempt = ConnectionAttempt(destination, factory, self.clock, self._outgoing)
        attempt.start()
        return attempt.connected

    def _connect_by_endpoint(self, description: str, factory: IProtocolFactory) -> Deferred[IProtocol]:
        """
        Connect with Twisted's endpoints. The first time, a thread imports their module, so that the reactor does not
        wait for the disk.
        """
        if self._endpoints_are_imported:
            return self._others.connect(description, factory)

        def connect(_: object) -> Deferred[IProtocol]:
            self._endpoints_are_imported = True
            return self._others.connect(description, factory)

        reactor = self._others.clock
        return deferToThreadPool(reactor, reactor.getThreadPool(), import_module, _ENDPOINTS).addCallback(connect)

    def resolve(self, name: str) -> Deferred[str]:
        """Look up a host name, and return a Deferred of one of its IP addresses."""
        return self._others.resolve(name)

    def resolve_all(self, name: str) -> Deferred[list[str]]:
        """Look up a host name, and return a Deferred of all its IP addresses."""
        return self._others.resolve_all(name)

    def datagrams(self, description: str, receiver: DatagramProtocol) -> Deferred[IListeningPort]:
        """
        Open the UDP port that an endpoint string names, and return a Deferred of it. C{receiver} gets its packets.
        """
        return maybeDeferred(lambda: open_datagrams(*parse_datagrams(description), receiver, self.clock))

    def _listen_tcp(
        self, kind: str, positional: list[str], named: dict[str, str], factory: IProtocolFactory
    ) -> DirectPort:
        """
        Open a TCP port from the parsed arguments of an endpoint string. Without the argument C{interface}, it listens
        on all IPv4 addresses, and with C{tcp6:} also on all IPv6 addresses.

        @param kind: the string's prefix, C{"tcp"} or C{"tcp6"}.
        """
        port = int(_required_argument("port", positional, named))
        interface = named.get("interface", "::" if kind == "tcp6" else "")
        try:
            listener = open_listener(interface, port, int(named.get("backlog", BACKLOG)))
        except OSError as error:
            raise CannotListenError(interface, port, error) from error
        return self._start_port(listener, factory)

    def _listen_unix(self, positional: list[str], named: dict[str, str], factory: IProtocolFactory) -> DirectPort:
        """
        Open a unix socket from the parsed arguments of a C{unix:} endpoint string. An existing socket file is replaced.
        """
        path = _required_argument("address", positional, named)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            if os.path.exists(path) and stat.S_ISSOCK(os.stat(path).st_mode):
                _log.warn("replacing socket {path}", path=path)
                os.unlink(path)
            bind_unix(listener, path)
            if "mode" in named:  # set before listen(), so that no client can connect under the default mode
                os.chmod(path, int(named["mode"], 8))
            listener.listen(int(named.get("backlog", BACKLOG)))
            return self._start_port(listener, factory, path)
        except OSError as error:
            listener.close()
            raise CannotListenError("unix", path, error) from error

    def _start_port(self, listener: socket.socket, factory: IProtocolFactory, unlink: str = "") -> DirectPort:
        """
        Begin to accept connections on a listening socket, and return its port.

        @param unlink: the path of a unix socket, to remove when the port closes.
        """
        listener.setblocking(False)
        port = DirectPort(listener, factory, self.clock, self._poller or poller_for(self.clock), unlink)
        port.startListening()
        return port
