"""The resources of a stream with a peer that have not reached the other side's catalog."""

from __future__ import annotations

from collections.abc import Container

from txconsul.leader.peering.exports import ExportedResource
from txconsul.metrics.jobs import Job
from txconsul.records.codec.peer_stream import SERVICE

#: The most refused imports that are remembered. The peer chooses their names.
IMPORTS_MAX = 1000


class Refusals:
    """
    Reports to a job while resources are refused, in either direction. A new stream sends all of them again.

    @ivar exports: those that could not be sent, or that the peer has refused; each with whether to try it again.
    """

    def __init__(self, job: Job) -> None:
        self._job = job
        self.exports: dict[ExportedResource, bool] = {}
        #: Kinds and IDs.
        self._imports: set[tuple[str, str]] = set()
        #: The last message about each resource, while the peer has not replied to it.
        self._nonces: dict[ExportedResource, str] = {}
        self._resources: dict[str, ExportedResource] = {}

    @property
    def jobs(self) -> list[Job]:
        """Its job, while something is refused."""
        return [self._job] if self.exports or self._imports else []

    def sent(self, resource: ExportedResource, nonce: str) -> None:
        """A message is sent. The reply to an earlier one about this resource no longer matters."""
        self._stop_waiting(resource)
        self._nonces[resource], self._resources[nonce] = nonce, resource

    def not_sent(self, resource: ExportedResource) -> None:
        """The present state of a resource cannot be sent."""
        self._stop_waiting(resource)
        self.exports[resource] = False
        self._report()

    def accepted(self, nonce: str) -> None:
        """The peer has stored a resource."""
        resource = self._resources.get(nonce)
        if resource is not None:
            self._forget_export(resource)

    def refused(self, nonce: str, *, may_pass: bool) -> bool:
        """
        Record that the peer has refused the resource sent with C{nonce}. Return False if that was already known.

        @param may_pass: the error is not about the resource; for example, the peer's disk is full.
        """
        resource = self._resources.get(nonce)
        if resource is None:
            return True
        is_new = resource not in self.exports
        self._stop_waiting(resource)
        self.exports[resource] = may_pass
        self._report()
        return is_new

    def take_retries(self) -> list[ExportedResource]:
        """The resources to send again. Each is returned once for each refusal."""
        resources = [resource for resource, may_pass in self.exports.items() if may_pass]
        self.exports.update(dict.fromkeys(resources, False))
        return resources

    def keep_exports(self, services: Container[ExportedResource]) -> None:
        """Other services are no longer exported."""
        for resource in [*self.exports, *self._nonces]:
            if resource.kind == SERVICE and resource not in services:
                self._forget_export(resource)

    def imported(self, kind: str, id: str) -> None:
        """A resource of the peer was stored here."""
        if (kind, id) in self._imports:
            self._imports.remove((kind, id))
            self._report()

    def not_imported(self, kind: str, id: str) -> bool:
        """A resource of the peer was refused here. @return: False if that was known."""
        is_new = (kind, id) not in self._imports
        if len(self._imports) < IMPORTS_MAX:
            self._imports.add((kind, id))
        self._report()
        return is_new

    def keep_imports(self, service_ids: Container[str]) -> None:
        """The peer no longer exports other services."""
        for kind, id in [*self._imports]:
            if kind == SERVICE and id not in service_ids:
                self.imported(kind, id)

    def _stop_waiting(self, resource: ExportedResource) -> None:
        self._resources.pop(self._nonces.pop(resource, ""), None)

    def _forget_export(self, resource: ExportedResource) -> None:
        self._stop_waiting(resource)
        if self.exports.pop(resource, None) is not None:
            self._report()

    def _report(self) -> None:
        """The names of services are not for everybody who may see jobs."""
        counts = {"to the peer": len(self.exports), "from the peer": len(self._imports)}
        if refused := " and ".join(f"{count} {way}" for way, count in counts.items() if count):
            self._job.failed(f"updates were refused, {refused}; the leader's log has the cause", lasting=True)
        else:
            self._job.succeeded()
