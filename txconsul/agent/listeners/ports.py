"""Open and close the agent's ports."""

from __future__ import annotations

import shutil

from twisted.internet.defer import maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IListeningPort, IProtocolFactory
from twisted.logger import Logger

from txconsul.agent.configuration.addresses import Address
from txconsul.agent.configuration.sections.agent import UnixSockets
from txconsul.interfaces import INetwork
from txconsul.process import CannotStart


class Ports:
    """The open ports. @param sockets: the owner and mode of Unix sockets."""

    _log = Logger("txconsul.agent")

    def __init__(self, network: INetwork, sockets: UnixSockets) -> None:
        self._network = network
        self._sockets = sockets
        self._open: list[IListeningPort] = []

    async def listen(self, protocol: str, address: Address, factory: IProtocolFactory) -> None:
        """
        Accept connections.

        @param protocol: the protocol, for the log.
        @raise CannotStart: the agent cannot listen here. The text has the reason.
        """
        try:
            self._open.append(await self._network.listen(address.endpoint(self._sockets.mode), factory))
        except CannotListenError as error:
            raise _cannot_listen(protocol, address, error) from error
        if address.path:
            _change_owner(address.path, self._sockets)
        self._log.info("Listening for {what} on {address}", what=protocol, address=str(address))

    async def datagrams(self, protocol: str, address: Address, receiver: object) -> None:
        """Receive datagrams. The parameters and errors are those of L{listen}."""
        try:
            self._open.append(await self._network.datagrams(address.datagrams(), receiver))
        except CannotListenError as error:
            raise _cannot_listen(f"{protocol} (UDP)", address, error) from error
        self._log.info("Listening for {what} on {address} (UDP)", what=protocol, address=str(address))

    async def close(self) -> None:
        """Close all ports. Open connections stay open."""
        for port in self._open:
            await maybeDeferred(port.stopListening)


def _cannot_listen(protocol: str, address: Address, error: CannotListenError) -> CannotStart:
    reason = getattr(error.socketError, "strerror", None) or error.socketError
    return CannotStart(f"Failed to listen for {protocol} at {address}: {reason}")


def _change_owner(path: str, sockets: UnixSockets) -> None:
    """
    Change the owner of a socket to the configured user and group, given by name or number.

    @raise CannotStart: the user or group does not exist, or the agent has no permission.
    """
    if sockets.user or sockets.group:
        owner, group = (int(name) if name.isdigit() else name or None for name in (sockets.user, sockets.group))
        try:
            shutil.chown(path, owner, group)  # type: ignore[arg-type]  # typeshed wants one of them
        except (OSError, LookupError) as error:
            reason = error.strerror if isinstance(error, OSError) else error.args[0]
            raise CannotStart(f"unix_sockets.user and group, of {path}: {reason}") from error
