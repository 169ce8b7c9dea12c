"""The identity of a service in the mesh: its certificate and the trusted roots, kept up to date."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.connect.certificate_parsing import hex_text, uris_of
from txconsul.connect.spiffe import SpiffeID, parse_spiffe_id
from txconsul.net.dialing import OutgoingTLS
from txconsul.net.tls.certificates import TLSUnusable, certificates, pair
from txconsul.net.tls.contexts import RenewableOptions, server_options
from txconsul.proxy.connection_requirements import Requirements
from txconsul.proxy.local_agent import ProxyAgent
from txconsul.watches.plan import Plan, parse
from txconsul.xds.unsupported_listeners import INBOUND, OUTBOUND


class MeshIdentity(Service):
    """
    Watches the certificates and the connection requirements on the agent while it runs.

    @ivar ready: fires when the certificate and the requirements are available.
    @ivar incoming: for listeners; only set once ready.
    @ivar outgoing: for outgoing connections.
    """

    _log = Logger("txconsul.proxy")
    incoming: RenewableOptions

    def __init__(
        self, agent: ProxyAgent, service: str, on_change: Callable[[], object] = lambda: None, proxy_id: str = ""
    ) -> None:
        """
        @param service: the service of the certificate.
        @param on_change: called when the requirements have changed.
        @param proxy_id: that of the proxy's registration. The agent then keeps all that this proxy needs.
        """
        self._proxy_id = proxy_id
        self._on_change = on_change
        self.ready: Deferred[None] = Deferred()
        self.outgoing = OutgoingTLS()
        self.requirements = Requirements(service)
        self._agent = agent
        self._service = service
        self._leaf: tuple[bytes, bytes] | None = None
        self._roots = b""
        self._watches: list[Deferred[None]] = []

    def startService(self) -> None:
        super().startService()
        leaf = parse({"type": "connect_leaf", "service": self._service})
        watches: list[tuple[Mapping[str, object] | Plan, Callable[[Any], object]]] = [
            ({"type": "connect_roots"}, self._roots_changed),
            (replace(leaf, params={"proxy-id": self._proxy_id} if self._proxy_id else {}), self._leaf_changed),
            *((plan, partial(self._requirement_changed, plan)) for plan in self.requirements.plans()),
        ]
        for watch, on_change in watches:
            deferred = Deferred.fromCoroutine(self._agent.follow(watch, on_change))
            self._watches.append(deferred.addErrback(self._on_watch_failure))

    def stopService(self) -> None:
        super().stopService()
        watches, self._watches = self._watches, []
        for query in watches:
            query.cancel()

    def _on_watch_failure(self, reason: Failure) -> None:
        if not reason.check(CancelledError):
            self._log.failure(
                "Stopped following the certificates of {service} after an error", reason, service=self._service
            )

    def _roots_changed(self, data: Mapping[str, Iterable[Mapping[str, str]] | None]) -> None:
        self._roots = "\n".join(root["RootCert"] for root in data["Roots"] or ()).encode()
        self._renew()

    def _leaf_changed(self, data: Mapping[str, str]) -> None:
        self._leaf = (data["CertPEM"].encode(), data["PrivateKeyPEM"].encode())
        self._renew()

    def _requirement_changed(self, plan: Plan, entry: object) -> None:
        self.requirements.update(plan, entry)
        self._on_change()  # before the listeners open
        self._renew()

    def _renew(self) -> None:
        """Use the new certificates for new connections."""
        if self._leaf is None or not self._roots or not self.requirements.has_mesh:
            return
        try:
            identity = pair(*self._leaf)._replace(trusted=certificates(self._roots))
        except TLSUnusable as error:
            self._log.error("The agent sent invalid certificates: {error}", error=error)
            return
        options = server_options(identity, verify_incoming=True, protocols=())
        self.requirements.limits(INBOUND).apply(options.getContext())
        self.outgoing.change(identity, "", self.requirements.limits(OUTBOUND))
        if self.ready.called:
            self.incoming.options = options
        else:
            self.incoming = RenewableOptions(options)
            self.ready.callback(None)


def peer_identity(transport: Any) -> tuple[SpiffeID, str]:
    """
    The identity of the other side of a connection, from its verified certificate.

    @return: the id, and the certificate's serial number.
    @raise InvalidRequest: it has no identity in the mesh.
    """
    certificate = transport.getPeerCertificate().to_cryptography()
    uris, serial = uris_of(certificate), certificate.serial_number
    return parse_spiffe_id(uris[0] if uris else ""), hex_text(serial.to_bytes((serial.bit_length() + 7) // 8, "big"))
