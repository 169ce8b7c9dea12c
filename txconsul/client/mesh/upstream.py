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
from txconsul.connect.proxies.unsupported_listeners import OUTBOUND
from txconsul.errors import Unavailable
from txconsul.records.mesh.subscriptions import CHAIN, INSTANCES, MeshSubscription


class Targets(NamedTuple):
    """
    The instances for one connection, and then those for its failover.

    @ivar is_weighted: whether instances are chosen by their weights, as Envoy does.
    """

    keys: list[MeshSubscription]
    is_weighted: bool

    def can_use(self, group: InstanceGroup) -> bool:
        """Return whether a group has an instance for a connection."""
        return group.has_weight if self.is_weighted else bool(group.rows)


class Destination(NamedTuple):
    """
    Where one connection goes.

    @ivar service: what the other side must prove to be. The catalog ignores the case of names, but ACLs do not.
    """

    service: str
    group: InstanceGroup
    is_weighted: bool = False


def behind_gateway(service: str) -> Unavailable:
    """Return the error for a service that has no healthy instance in the mesh, but a terminating gateway."""
    return Unavailable(f"{service} is behind a terminating gateway, so its callers need an Envoy sidecar")


class MeshUpstream:
    """
    One service that a program calls.

    @ivar keys: the subscriptions that it needs without routing.
    """

    def __init__(
        self, service: str, random: Random, *, tag: str = "", datacenter: str = "", near: str = "", routing: bool | None
    ) -> None:
        """
        Prepare to follow the instances of a service.

        @param routing: whether to choose as Envoy does: by the service's resolver and splitter, by weight, and also
            among instances with a warning. With None, only if the service has a resolver or a splitter.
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

    def choose_targets(self, view: PlaneView) -> Targets:
        """Return the targets of one connection. See L{PlaneView.values}."""
        routes: Routes | None = None if self._routing is False else view.values(self._chain)[0]
        if routes is None or not self._obeys(routes):
            return Targets([self._instances], is_weighted=False)
        if not (targets := routes.choose(self._random)):
            raise Unavailable(f"{self.service} is redirected to a cluster peer, so its callers need an Envoy sidecar")
        return Targets([*map(self._subscription, targets)], is_weighted=True)

    def _obeys(self, routes: Routes | None) -> bool:
        """Return whether connections follow a chain. An unknown one counts as plain, as most are."""
        return routes is not None and not routes.is_plain if self._routing is None else self._routing

    def subscribe(self, view: PlaneView, *, with_instances: bool = True) -> None:
        """Subscribe to all that any connection may need. So a failover also works while the agent is away."""
        keys = self.target_keys(view)
        for key in keys if with_instances and not view.plane.is_polling else ():
            view.subscribe(key)

    def target_keys(self, view: PlaneView) -> list[MeshSubscription]:
        """Return the subscriptions to the instances that any connection may get, by the last known chain."""
        routes: Routes | None = view.last_value(self._chain)
        targets = () if routes is None else routes.all_targets
        return [*map(self._subscription, targets)] if self._obeys(routes) else [self._instances]

    def _subscription(self, target: RouteTarget) -> MeshSubscription:
        return replace(
            self._instances,
            name=target.service,
            datacenter=target.datacenter,
            filter=target.filter,
            with_warnings=not target.only_passing,
        )

    def destination(self, view: PlaneView, targets: Targets) -> Destination:
        """Return the first of some targets that has a healthy instance. See L{PlaneView.values}."""
        errors: list[Unavailable] = []
        for target in targets.keys:
            try:
                group: InstanceGroup = view.values(target)[0]
            except NotArrived:
                raise
            except Unavailable as error:
                errors.append(error)
            else:
                if targets.can_use(group):
                    return Destination(target.name, group, targets.is_weighted)
                if group.has_gateway:
                    errors.append(behind_gateway(target.name))
        if errors:
            raise errors[0]
        return Destination(self.service, InstanceGroup(()))

    def instances(self, destination: Destination) -> Iterator[Instance]:
        """Yield the instances of a destination, in the order in which a connection tries them."""
        group, weighted = destination.group, destination.is_weighted
        ordered = (
            group.in_order(weighted=weighted)
            if self._instances.near
            else group.at_random(self._random, weighted=weighted)
        )
        return (replace(instance, service=destination.service) for instance in ordered)

    def warn_of_ignored_entries(self, view: PlaneView) -> None:
        """Log once which config entries of the service have no effect, unless the caller has turned routing off."""
        routes: Routes | None = view.last_value(self._chain)
        if routes is None or self._routing is False or not routes.unsupported:
            return
        text = f"Connections to {self.service} ignore {' and '.join(routes.unsupported)}."
        if text not in routes.warned:
            routes.warned.add(text)
            log(view.plane.connection, "warn", f"{text} That needs Envoy")
