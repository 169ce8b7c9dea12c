"""The identity of a program that calls services of the mesh."""

from __future__ import annotations

from contextlib import suppress
from math import inf

from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError
from txconsul.client.mesh.credentials import MeshCredentials
from txconsul.client.mesh.ssl_contexts import MeshDestination
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.runtime.tasks import Task
from txconsul.client.watch import Watch
from txconsul.errors import Unavailable
from txconsul.watches.change_detection import BadResponse, ChangeDetector
from txconsul.watches.plan import Plan
from txconsul.xds.unsupported_listeners import OUTBOUND

#: Seconds for which the agent's responses are used without asking again.
FRESH_SECONDS = 2.0
#: Seconds after which a connection uses the last responses, if the agent has sent no new ones.
PATIENCE_SECONDS = 1.0


class SourceIdentity(MeshCredentials, Part[Asynchronous]):
    """Reads the certificates when they are needed. A client endpoint has no watches, since nothing ever stops it."""

    def __init__(self, connection: Connection, service: str) -> None:
        MeshCredentials.__init__(self, service)
        Part.__init__(self, connection)
        self._responses: dict[str, object] = {}
        self._reading: Task[None] | None = None
        self._read_at = -inf
        self._problem = "the agent has not responded yet"

    @operation
    async def refresh(self) -> None:
        """Read the certificates and requirements, unless they are fresh. L{require} raises the errors."""
        runtime = self._connection.runtime
        if not self._problem and 0 <= runtime.seconds() - self._read_at < FRESH_SECONDS:
            return
        if self._reading is None or self._reading.is_done or self._reading.runtime is not runtime:
            self._reading = runtime.spawn(self._connection.until_closed(self._read()))
        with suppress(TimeoutError), runtime.timeout(None if self._problem else PATIENCE_SECONDS):
            await self._reading
        self._read_at = runtime.seconds()

    def follow(self) -> None:
        """In the client's runtime: watch for changes until the client is closed, so that no request waits for them."""
        for plan in self._plans():
            self._connection.runtime.spawn(self._connection.until_closed(self._follow(plan)))

    def destination(self, service: str, datacenter: str) -> MeshDestination:
        """Return the present settings for the module C{ssl}. See L{require} for the errors."""
        self.require(service)
        return MeshDestination(self, self.outgoing, service, datacenter)

    def require(self, upstream: str) -> None:
        """
        Check that this service has its certificates, and can connect to an upstream.

        @raise TxconsulError: this service cannot or may not connect to an upstream.
        """
        if self._problem:
            raise Unavailable(f"cannot connect as {self.service!r}: {self._problem}")
        self.check_direction(OUTBOUND, upstream)

    async def _follow(self, plan: Plan) -> None:
        while True:
            await self.refresh()
            with suppress(ClientError):  # the next read reports it
                watch = Watch(self._connection, plan, lambda data: data)
                while not self._problem:
                    self._use(plan, await watch._next())
            await self._connection.sleep(FRESH_SECONDS)

    def _use(self, plan: Plan, data: object) -> None:
        if (plan.type, data) not in self._responses.items():
            self._update(plan, data)
            self._responses[plan.type] = data

    async def _read(self) -> None:
        try:
            for plan in self._plans():
                response = await self._connection.request("GET", plan.path, plan.params, allowed=(404,))
                if change := ChangeDetector(plan).response_received(response.status, 0, response.body):
                    self._use(plan, change.data)
        except (ClientError, BadResponse) as error:
            can_go_on = not self._problem and isinstance(error, ClientError) and error.is_temporary
            if not can_go_on and self._problem != str(error):
                self._problem = str(error)
                self._log.error("Cannot connect as {service}: {error}", service=self.service, error=self._problem)
        else:
            self._problem = "" if self.outgoing else "the agent has sent no valid certificates"
