"""Connections to an instance in the mesh."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import Deferred, execute
from twisted.internet.error import ConnectError
from twisted.internet.interfaces import IProtocol, IProtocolFactory
from twisted.internet.protocol import Protocol

from txconsul.client.mesh.credentials import MeshCredentials
from txconsul.client.services import Instance
from txconsul.connect.certificate_parsing import uris_of
from txconsul.errors import TxconsulError
from txconsul.interfaces import INetwork
from txconsul.net.dialing import CannotDial, DialTarget, TLSOptions, dial, factory_for


async def dial_instance(
    network: INetwork, credentials: MeshCredentials, instance: Instance, factory: IProtocolFactory, seconds: float
) -> IProtocol:
    """
    Connect with mutual TLS. The protocol is made only if the other side has proved to be the instance's service.

    @raise CannotDial: it has not, or there is no connection.
    """
    assert credentials.outgoing is not None
    target = DialTarget(instance.address, instance.port, TLSOptions(credentials.outgoing, server_name=None))
    verifier = _Verifier(credentials, instance, factory)
    try:
        await dial(network, target, factory_for(lambda: verifier), seconds)
        return await verifier.result
    except CannotDial:
        raise
    except TxconsulError as error:
        raise CannotDial(f"dial {target}: {error}") from None


class _Verifier(Protocol):
    """Is connected after the handshake, and replaces itself with the application's protocol before any data arrives."""

    transport: Any
    result: Deferred[IProtocol]

    def __init__(self, credentials: MeshCredentials, instance: Instance, factory: IProtocolFactory) -> None:
        self._credentials = credentials
        self._instance = instance
        self._factory = factory

    def connectionMade(self) -> None:
        self.result = execute(self._hand_over)

    def _hand_over(self) -> IProtocol:
        try:
            uris = uris_of(self.transport.getPeerCertificate().to_cryptography())
            self._credentials.verify(uris, self._instance.service, self._instance.datacenter)
            protocol = self._factory.buildProtocol(self.transport.getPeer())
            if protocol is None:
                raise ConnectError(string="the factory has made no protocol")
            self.transport.replace_protocol(protocol)
        except Exception:
            self.transport.abortConnection()
            raise
        return protocol
