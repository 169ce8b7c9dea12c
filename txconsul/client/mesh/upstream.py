"""What a caller in the mesh needs to choose an instance of one service, for any event loop."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.client.mesh.credentials import MeshCredentials, MeshIdentity
from txconsul.client.mesh.instances import InstanceGroup
from txconsul.client.mesh.mesh_log import log
from txconsul.client.mesh.routes import Routes, RouteTarget
from txconsul.client.mesh.subscriber import NotArrived, PlaneView
from txconsul.client.services import Instance
from txconsul.errors import Unavailable
from txconsul.records.mesh.subscriptions import CHAIN, INSTANCES, MeshSubscription
from txconsul.xds.unsupported_listeners import OUTBOUND


class Destination(NamedTuple):
    """
    Where one connection goes.

    @ivar service: what the other side must prove to be. The catalog ignores the case of names, but ACLs do not.
    """

    service: str
    group: InstanceGroup


def behind_gateway(service: str) -> Unavailable:
    """Return the error for a service that has no healthy instance in the mesh, but a terminating gateway."""
    return Unavailable(f"{service} is behind a terminating gateway, so its callers need an Envoy sidecar")


class MeshUpstream:
    """
    One service that a program calls.

    @ivar keys: the subscriptions that it needs without routing.
    """

    def __init__(
        self, service: str, random: Random, *, tag: str = "", datacenter: str = "", near: str = "", routing: bool
    ) -> None:
        """
        Prepare to follow the instances of a service.

        @param routing: obey the service's resolver and splitter.
        """
        self.service = service
        self._random = random
        self._routing = routing
        self._instances = MeshSubscription(kind=INSTANCES, name=service, tag=tag, datacenter=datacenter, near=near)
        self._chain = MeshSubscription(kind=CHAIN, name=service, datacenter=datacenter)
        self.keys = (self._chain, self._instances)

    def credentials(self, view: PlaneView, source: MeshIdentity) -> MeshCredentials:
        """
        Return the credentials with which a service calls this one.

        @raise TxconsulError: that service cannot or may not connect.
        """
        try:
            credentials = source.credentials(view)
        except NotArrived:
            raise
        except Unavailable as error:
            raise Unavailable(f"cannot connect as {source.service!r}: {error}") from None
        credentials.check_direction(OUTBOUND, self.service)
        return credentials

    def choose_targets(self, view: PlaneView) -> list[MeshSubscription]:
        """Return the instances for one connection, and then those for its failover. See L{PlaneView.values}."""
        if not self._routing:
            return [self._instances]
        routes: Routes = view.values(self._chain)[0]
        return [*map(self._subscription, routes.choose(self._random))]

    def subscribe(self, view: PlaneView, *, with_instances: bool = True) -> None:
        """Subscribe to all that any connection may need. So a failover also works while the agent is away."""
        routes: Routes | None = view.last_value(self._chain)
        if with_instances and not view.plane.is_polling:
            targets = () if routes is None or not self._routing else routes.all_targets
            for key in map(self._subscription, targets) if self._routing else [self._instances]:
                view.subscribe(key)

    def _subscription(self, target: RouteTarget) -> MeshSubscription:
        return replace(
            self._instances,
            name=target.service,
            datacenter=target.datacenter,
            filter=target.filter,
            with_warnings=not target.only_passing,
        )

    def destination(self, view: PlaneView, targets: list[MeshSubscription]) -> Destination:
        """Return the first of some targets that has a healthy instance. See L{PlaneView.values}."""
        errors: list[Unavailable] = []
        for target in targets:
            try:
                group: InstanceGroup = view.values(target)[0]
            except NotArrived:
                raise
            except Unavailable as error:
                errors.append(error)
            else:
                if self.can_use(group):
                    return Destination(target.name, group)
                if group.has_gateway:
                    errors.append(behind_gateway(target.name))
        if errors:
            raise errors[0]
        return Destination(self.service, InstanceGroup(()))

    def can_use(self, group: InstanceGroup) -> bool:
        """Return whether a group has an instance for a connection."""
        return group.has_weight if self._routing else bool(group.rows)

    def instances(self, destination: Destination) -> Iterator[Instance]:
        """Yield the instances of a destination, in the order in which a connection tries them."""
        group, weighted = destination.group, self._routing
        ordered = (
            group.in_order(weighted=weighted)
            if self._instances.near
            else group.at_random(self._random, weighted=weighted)
        )
        return (replace(instance, service=destination.service) for instance in ordered)

    def warn_of_ignored_entries(self, view: PlaneView, remedy: str) -> None:
        """Log once which config entries of the service have no effect. @param remedy: for a caller without routing."""
        routes: Routes | None = view.last_value(self._chain)
        if routes is None:
            return
        if ignored := routes.unsupported if self._routing else [f"its {kind}" for kind in routes.entries]:
            text = f"Connections to {self.service} ignore {' and '.join(ignored)}."
            if text not in routes.warned:
                routes.warned.add(text)
                log(view.plane.connection, "warn", f"{text} {'That needs Envoy' if self._routing else remedy}")
