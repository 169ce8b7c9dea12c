"""What a server in the mesh needs to decide about its callers, for any event loop."""

from __future__ import annotations

import json
from functools import partial

from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError
from txconsul.client.mesh.call_counter import CallCounter
from txconsul.client.mesh.credentials import MeshCredentials, MeshIdentity
from txconsul.client.mesh.lockout import TrustedRoots
from txconsul.client.mesh.rules import IntentionRules
from txconsul.client.mesh.subscriber import Subscriber
from txconsul.client.runtime.async_results import AwaitableResult
from txconsul.client.runtime.call import ExternalTask
from txconsul.connect.ca.certificate_parsing import hex_text
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.errors import Unavailable
from txconsul.records.mesh.subscriptions import DEFAULT_POLICY, INTENTIONS, MeshSubscription

#: Seconds after changed intentions at which open connections are judged again. An intention that is deleted and
#: created again, or an agent's short visit to a server that is behind, closes nothing.
REVIEW_SECONDS = 1.0


class InboundState:
    """The credentials and the intentions of a server, from L{start} until L{stop}."""

    def __init__(self, connection: Connection, identity: MeshIdentity) -> None:
        self.identity, service = identity, identity.service
        self.subscriber = Subscriber(connection, watches=True, is_caller=False)
        self.calls = CallCounter(connection, service)
        self.intentions = MeshSubscription(kind=INTENTIONS, name=service)
        self._policy = MeshSubscription(kind=DEFAULT_POLICY, name=service)
        self._is_running = False
        #: The last result of L{present}, and the data plane with the version from which it is.
        self._last: tuple[MeshCredentials, IntentionRules] | None = None
        self._last_source: object = None

    def start(self) -> None:
        """Subscribe."""
        self._is_running = True
        self.subscriber.hold((*self.identity.keys, self.intentions, self._policy))

    def stop(self) -> None:
        """End the subscriptions."""
        self._is_running = False
        self.calls.stop()
        self.subscriber.hold(())

    def present(self) -> tuple[MeshCredentials, IntentionRules]:
        """
        Return the current credentials and intention rules, which decide whether a new connection is admitted.

        @raise Unavailable: something is missing, so no caller may come in.
        """
        if not self._is_running:
            raise Unavailable("the server does not run")
        plane = self.subscriber.plane
        plane_version = plane, plane.version
        if self._last is None or plane_version != self._last_source or self.identity.has_ended(self._last[0]):
            self._last, self._last_source = self._read(), plane_version
        return self._last

    def _read(self) -> tuple[MeshCredentials, IntentionRules]:
        view = self.subscriber.view()
        credentials, plane = self.identity.credentials(view), view.plane
        if plane.is_polling and plane.absence:
            raise Unavailable(f"the agent must be asked about each caller, and is away: {plane.absence}")
        values = (
            [*view.values(self.intentions), None] if plane.is_polling else view.values(self.intentions, self._policy)
        )
        return credentials, view.derived(self.intentions, partial(IntentionRules, self.identity.service), *values)

    def trusted_roots(self) -> TrustedRoots:
        """Return the latest roots, also if the token is refused or the certificate has ended."""
        return self.subscriber.plane.trusted_roots

    def has_outdated_intentions(self) -> bool:
        """Return whether the agent has sent stored intentions that are older than earlier ones."""
        return self.subscriber.view().subscribe(self.intentions).is_outdated

    async def denial(self, rules: IntentionRules, caller: ServiceID, serial: int) -> str:
        """
        Return why a caller may not connect; empty if it may. Only an agent without streams is asked for that.

        @param serial: the number of the caller's certificate.
        @raise Unavailable: that agent does not respond.
        """
        if rules.default_allow is not None:
            return rules.denial(caller)
        plane = self.subscriber.plane
        serial_text = hex_text(serial.to_bytes((serial.bit_length() + 7) // 8, "big"))
        fields = {"Target": self.identity.service, "ClientCertURI": str(caller), "ClientCertSerial": serial_text}
        request = plane.connection.request("POST", "/v1/agent/connect/authorize", body=json.dumps(fields).encode())
        try:
            verdict = (await AwaitableResult(ExternalTask(plane.runtime, request))).json()
        except (ClientError, ValueError) as error:
            raise Unavailable(f"a request to the agent failed: {error}") from None
        if verdict["Authorized"]:
            return rules.jwt_denial(caller)
        return f"{verdict['Reason']}: {rules.explain(caller)}"
