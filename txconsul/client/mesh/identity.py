"""The identity of a service that accepts connections from the mesh, and the authorization of its callers."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.python.failure import Failure

from txconsul.client.mesh.credentials import MeshCredentials
from txconsul.client.mesh.local_agent import ProxyAgent
from txconsul.connect.certificate_parsing import hex_text, uris_of
from txconsul.connect.spiffe import ServiceID
from txconsul.errors import PermissionDenied, Unavailable
from txconsul.net.tls.contexts import RenewableOptions, server_options
from txconsul.watches.plan import Plan
from txconsul.xds.unsupported_listeners import INBOUND


class MeshIdentity(MeshCredentials, Service):
    """
    Watches the certificates and the connection requirements on the agent while it runs.

    @ivar incoming: for listeners; None until the certificates have arrived.
    """

    def __init__(self, agent: ProxyAgent, service: str, on_change: Callable[[], object], proxy_id: str = "") -> None:
        """
        Make an identity that has no certificate until it runs.

        @param service: the service of the certificate.
        @param on_change: called when the certificates or the requirements have changed.
        @param proxy_id: that of the proxy's registration. The agent then keeps all that this proxy needs.
        """
        super().__init__(service)
        self.incoming: RenewableOptions | None = None
        self.proxy_id = proxy_id
        self._on_change = on_change
        self._agent = agent
        self._watches: list[Deferred[None]] = []

    def startService(self) -> None:
        super().startService()
        for plan in [*self._plans(self.proxy_id), self.requirements.intentions_plan()]:
            deferred = Deferred.fromCoroutine(self._agent.follow(plan, partial(self._on_response, plan)))
            self._watches.append(deferred.addErrback(self._on_watch_failure))

    def stopService(self) -> None:
        super().stopService()
        watches, self._watches = self._watches, []
        for query in watches:
            query.cancel()

    @property
    def can_authorize(self) -> bool:
        """Whether everything has arrived that incoming connections need."""
        return self.incoming is not None and self.requirements.has_defaults and self.requirements.has_intentions

    async def authorize(self, transport: Any, admitted: set[object], limit: int) -> ServiceID:
        """
        Ask the agent whether the caller of a connection may come in, and return the caller.

        @param transport: after its handshake. It is added to C{admitted}, the open connections of its listener.
        @param limit: of these connections; 0 for none.
        @raise TxconsulError: it may not, or that is not known.
        """
        certificate = transport.getPeerCertificate().to_cryptography()
        client, number = self.identify(uris_of(certificate)), certificate.serial_number
        serial = hex_text(number.to_bytes((number.bit_length() + 7) // 8, "big"))
        body = {"Target": self.service, "ClientCertURI": str(client), "ClientCertSerial": serial}
        response = await self._agent.request("POST", "/v1/agent/connect/authorize", body=body)
        if not response["Authorized"]:
            raise PermissionDenied(f"{client} may not come in: {response['Reason']}")
        if self.requirements.requires_jwt(client):
            raise PermissionDenied(
                f"{client} may not come in: its intention asks for a token (JWT), which the built-in proxy cannot check"
            )
        self.check_direction(INBOUND)
        if limit and len(admitted) >= limit:
            raise Unavailable(f"{client} may not come in: {limit} connections are open (max_inbound_connections)")
        admitted.add(transport)
        return client

    def _on_watch_failure(self, reason: Failure) -> None:
        if not reason.check(CancelledError):
            self._log.failure(
                "Stopped following the certificates of {service} after an error", reason, service=self.service
            )

    def _on_response(self, plan: Plan, data: object) -> None:
        had_rate_limits = self.requirements.has_rate_limits
        if (identity := self._update(plan, data)) is not None:
            options = server_options(identity, verify_incoming=True, protocols=())
            self.requirements.limits(INBOUND).apply(options.getContext())
            self.incoming = self.incoming or RenewableOptions(options)
            self.incoming.options = options
        if self.requirements.has_rate_limits and not had_rate_limits:
            self._log.error("{error}", error="RateLimits have no effect with the built-in proxy; use Envoy")
        self._on_change()
