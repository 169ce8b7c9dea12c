"""Open and close the agent's ports."""

from __future__ import annotations

import os
import shutil
import stat
from typing import TYPE_CHECKING

from twisted.internet.defer import maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IAddress, IListeningPort, IProtocolFactory
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.configuration.addresses import ListenAddress
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.sections.agent import UnixSockets
from txconsul.interfaces import INetwork
from txconsul.system.process.own_process import CannotStart
from txconsul.system.umask import mode_by_umask

if TYPE_CHECKING:
    from txconsul.agent.listeners.proxy_protocol import ProxyHeaders

#: Seconds for which an agent goes on working after it has closed its inherited sockets. A client that it accepted last
#: can still send its request; all later ones wait for the next agent.
DRAIN_SECONDS = 1.0


class Ports:
    """Open ports for clients."""

    _log = Logger("txconsul.agent")

    def __init__(self, network: INetwork, configuration: AgentConfiguration) -> None:
        self._network = network
        self._sockets = configuration.unix_sockets
        self._balancers = configuration.allow_proxy_protocol_from
        self._proxy_headers: ProxyHeaders | None = None
        self._open: list[IListeningPort] = []
        self._inherited: dict[IAddress, ListenAddress] = {}

    @property
    def is_open(self) -> bool:
        """Whether any port is open."""
        return bool(self._open)

    async def listen(self, protocol: str, address: ListenAddress, factory: IProtocolFactory) -> None:
        """
        Accept connections.

        @param protocol: the protocol, for the log.
        @raise CannotStart: the agent cannot listen here. The text has the reason.
        """
        if address.is_proxied:
            from txconsul.agent.listeners.proxy_protocol import ProxyHeaders

            self._proxy_headers = self._proxy_headers or ProxyHeaders(self._balancers, self._network.clock)
            factory = self._proxy_headers.apply_to(factory)
        # The mode is always named, since Twisted's endpoints, which a transport may use, would choose 0666.
        has_default_mode = address.lacks_mode and not self._sockets.mode
        mode = f"{mode_by_umask():03o}" if has_default_mode else self._sockets.mode
        try:
            port = await self._network.listen(address.endpoint(mode), factory)
        except Exception as error:  # the parser of a plugin's endpoint string may raise anything
            raise _cannot_listen(protocol, address, error) from error
        self._open.append(port)
        if address.is_inherited:
            other = self._inherited.setdefault(port.getHost(), address)
            if other is not address:
                raise CannotStart(f"Failed to listen for {protocol} at {address}: it is the same socket as {other}")
        if address.path:
            _change_owner(address.path, self._sockets, has_default_mode)
        self._log.info("Listening for {what} on {address}", what=protocol, address=str(address))

    async def datagrams(self, protocol: str, address: ListenAddress, receiver: object) -> None:
        """Receive datagrams. The parameters and errors are those of L{listen}."""
        try:
            self._open.append(await self._network.datagrams(address.datagrams(), receiver))
        except CannotListenError as error:
            raise _cannot_listen(f"{protocol} (UDP)", address, error) from error
        self._log.info("Listening for {what} on {address} (UDP)", what=protocol, address=str(address))

    async def close(self, *, drain: bool = False) -> None:
        """
        Close all ports. Connections stay open, unless their PROXY header is still missing.

        @param drain: with inherited sockets, wait L{DRAIN_SECONDS} after closing them.
        """
        ports, self._open = self._open, []
        inherited, self._inherited = self._inherited, {}
        for port in ports:
            await maybeDeferred(port.stopListening)
        if drain and inherited:
            self._log.info("Closed the inherited sockets; new connections wait for the next agent")
            await deferLater(self._network.clock, DRAIN_SECONDS)
        if self._proxy_headers is not None:
            self._proxy_headers.abort_unfinished()


def _cannot_listen(protocol: str, address: ListenAddress, error: Exception) -> CannotStart:
    reason: object = error
    if isinstance(error, CannotListenError):
        reason = getattr(error.socketError, "strerror", None) or error.socketError
    return CannotStart(f"Failed to listen for {protocol} at {address}: {reason}")


def _default_mode(sockets: UnixSockets) -> int:
    """Return the permissions of a socket without a configured mode. A configured group can always connect."""
    return mode_by_umask() | (stat.S_IRGRP | stat.S_IWGRP if sockets.group else 0)


def default_mode_warning(configuration: AgentConfiguration) -> str:
    """Return a warning that names the Unix sockets without a configured mode, and what they get; empty for none."""
    sockets = configuration.unix_sockets
    addresses = (
        *configuration.http_addresses,
        *configuration.https_addresses,
        *configuration.grpc_addresses,
        *configuration.grpc_tls_addresses,
    )
    paths = [address.path for address in addresses if address.lacks_mode]
    if sockets.mode or not paths:
        return ""
    mode = _default_mode(sockets)
    group = f"the group {sockets.group}" if sockets.group else "the owner's group"
    allowed = f"only the owner and {group}" if mode & stat.S_IWGRP else "only the owner"
    return (
        f"unix_sockets.mode is not set, so the umask of this process gives {', '.join(paths)} the mode {mode:04o}:"
        f" {'every user' if mode & stat.S_IWOTH else allowed} can connect."
        " For an Envoy or another client of another user, set unix_sockets.group and unix_sockets.mode"
    )


def _change_owner(path: str, sockets: UnixSockets, has_default_mode: bool) -> None:
    """
    Change the owner of a socket to the configured user and group, given by name or number.

    @param has_default_mode: whether to grant the group access now. Earlier, the agent's own group would get it.
    @raise CannotStart: the user or group does not exist, or the agent has no permission.
    """
    user, group = (int(name) if name.isdigit() else name for name in (sockets.user, sockets.group))
    try:
        if sockets.group:
            shutil.chown(path, group=group)
            if has_default_mode:
                os.chmod(path, _default_mode(sockets))
        if sockets.user:
            shutil.chown(path, user=user)
    except (OSError, LookupError) as error:
        reason = error.strerror if isinstance(error, OSError) else error.args[0]
        raise CannotStart(f"unix_sockets.user and group, of {path}: {reason}") from error
