"""Takes the calls that programs report to their agent, and those that they ask it to authorize."""

from __future__ import annotations

from math import inf

from txconsul.door.agent_context import LocalServices
from txconsul.features.calls.sender import CallSender, CallWatch
from txconsul.records.catalog.services import NodeService
from txconsul.records.mesh.call_constants import SEEN_SECONDS
from txconsul.records.mesh.calls import ProgramCallsRequest
from txconsul.state.schema.names import mesh_name

#: Seconds after its last report at which a program no longer counts.
SILENT_SECONDS = 2.5 * SEEN_SECONDS
#: Seconds for which the instances of each service are cached.
_CACHE_SECONDS = 1.0


class ProgramCalls:
    """The programs of one agent: Python services, built-in proxies, and other native services."""

    def __init__(self, sender: CallSender, local: LocalServices) -> None:
        self._sender, self._local = sender, local
        self._watches: dict[str, CallWatch] = {}
        self._by_name: dict[str, list[NodeService]] = {}
        self._cached_at = -inf

    def reported(self, request: ProgramCallsRequest) -> bool:
        """Note a program's calls, and return True; False if its instance is not known."""
        name, sender = request.service.lower(), self._sender
        instances = self._instances(name)
        if not (id := self._id_of(request, instances)):
            return False
        if (watch := self._watches.get(id)) is None or watch.until < sender.now():
            watch = self._watches[id] = sender.watch(id)
        watch.until = sender.now() + SILENT_SECONDS
        sender.change(watch, (name,))
        if request.lost:
            sender.lose(id, "it has had no room for some callers")
        token = self._local.token_of(id)
        for call in filter(None, request.calls or ()):
            sender.add(id, token, name, call.caller_uri, call.allowed, max(call.count, 0))
        return True

    def authorized(self, service: str, caller: str, is_allowed: bool) -> None:
        """Note a call of C{/v1/agent/connect/authorize}. It names no instance, and open connections cause no more."""
        for instance in self._instances(name := service.lower()):
            if instance.id not in self._watches:  # the others count their calls themselves
                self._sender.add(instance.id, self._local.token_of(instance.id), name, caller, is_allowed, 1)
                break

    def _id_of(self, request: ProgramCallsRequest, instances: list[NodeService]) -> str:
        """Return the ID of a program's instance. It may have been deregistered, and still serve its last callers."""
        service, watch = self._local.service(request.id), self._watches.get(request.id)
        if service is not None:
            return service.id if (mesh_name(service) or "").lower() == request.service.lower() else ""
        if watch is not None and watch.destinations == (request.service.lower(),):
            return request.id
        at_port = [one.id for one in instances if one.port == request.port != 0]
        return at_port[0] if len(at_port) == 1 else ""

    def _instances(self, name: str) -> list[NodeService]:
        now = self._sender.now()
        if now - self._cached_at > _CACHE_SECONDS:
            self._by_name, self._cached_at = {}, now
            self._watches = {id: watch for id, watch in self._watches.items() if watch.until >= now}
            for service in self._local.services().values():
                if destination := mesh_name(service):
                    self._by_name.setdefault(destination.lower(), []).append(service)
        return self._by_name.get(name, [])
