"""Finds out whether the certificates and proxies of this agent have followed the mesh's roots."""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice

from txconsul.agent.cache.leaves.leaf_certificates import LeafCertificates
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.lockout.renewal_queries import RenewalAnswer
from txconsul.agent.mesh.subscription_streams import SubscriptionStreams

#: Seconds in which new roots or a new certificate get from the agent to the proxies that are connected.
DELIVERY_SECONDS = 3.0
#: An answer names at most so many problems.
PROBLEMS_MAX = 3


class ConnectedEnvoy(typing.Protocol):
    """
    The stream of one Envoy.

    @ivar id: of its proxy's registration.
    @ivar node: for a proxy without an agent, the name of its node in lower case; otherwise empty.
    """

    id: str
    node: str

    def outdated_since(self) -> float:
        """Return the time of the oldest change that Envoy was not sent; infinite if it has no configuration."""


class ServedProxies(typing.Protocol):
    """The proxies that get their data from this agent."""

    @property
    def envoys(self) -> Iterable[ConnectedEnvoy]:
        """The open streams, also those of proxies without an agent."""

    def was_connected(self, id: str) -> bool:
        """Return whether an Envoy or a built-in proxy has run for a registration since this agent's start."""


class LocalRenewals:
    """
    Makes this agent's answer to the leader's query.

    @ivar leaves: the certificates of services, and also the agent's own if that is from the mesh's CA.
    @ivar proxies: the feature for Envoy sets it, before the first proxy can get any data.
    """

    def __init__(
        self,
        local: LocalState,
        leaves: LeafCertificates,
        subscriptions: SubscriptionStreams,
        seconds: Callable[[], float],
    ) -> None:
        self.leaves = [leaves]
        self.proxies: ServedProxies | None = None
        self._local = local
        self._subscriptions = subscriptions
        self._seconds = seconds

    def envoys(self) -> Iterable[ConnectedEnvoy]:
        """Return the streams of the connected Envoys."""
        return () if self.proxies is None else self.proxies.envoys

    def answer(self, digest: str) -> RenewalAnswer:
        """Say what lacks the roots with this C{roots_digest}, or a certificate under the active one."""
        late: list[str] = []
        unconfirmed: list[str] = []
        for id, is_running in self._disconnected_proxies():
            if is_running:
                late.append(f"the proxy {id} is not connected, or its token is refused")
            else:
                unconfirmed.append(f"the proxy {id} is not connected, and may still run")
        late += dict.fromkeys(islice(self._late_certificates(digest), PROBLEMS_MAX + 1))
        return RenewalAnswer(_summary(late or [*self._late_deliveries()]), _summary(unconfirmed))

    def _late_certificates(self, digest: str) -> Iterator[str]:
        services = self._local.current_services().values()
        registered = {name for one in services for name in (one.service, one.proxy.destination_service_name) if name}
        for leaves in self.leaves:
            yield from leaves.renewal_problems(digest, registered)

    def _late_deliveries(self) -> Iterator[str]:
        delivered_at = max(leaves.rotated_at for leaves in self.leaves) + DELIVERY_SECONDS
        if self._seconds() < delivered_at:
            yield "is passing new certificates on"
            return
        for stream in self.envoys():
            if stream.outdated_since() <= delivered_at:
                yield f"the proxy {stream.id} waits for its configuration"

    def _disconnected_proxies(self) -> Iterator[tuple[str, bool]]:
        """
        Yield each proxy that gets nothing from this agent, unless its port is closed, and whether it seems to run.

        Such a proxy keeps its certificate and its roots, although the agent renews them with the registration's token.
        """
        proxies, subscribed = self.proxies, self._subscriptions.served_leaves()
        connected = {stream.id for stream in self.envoys() if not stream.node} | {one.proxy_id for one in subscribed}
        # A built-in proxy that is configured by flags names only its service.
        unnamed = {one.name for one in subscribed if not one.proxy_id}
        for id, service in self._local.current_services().items():
            was_connected = proxies is not None and proxies.was_connected(id)
            if not service.kind or id in connected:
                continue
            if not was_connected and service.proxy.destination_service_name in unnamed:
                continue
            checks = [check for check in self._local.checks_of(id) if check.type not in ("alias", "maintenance")]
            failing = [check for check in checks if self._local.has_failed(check.check_id)]
            if not any(check.type == "tcp" for check in failing):
                yield id, not failing and (was_connected or bool(checks))


def _summary(problems: Sequence[str]) -> str:
    return "; ".join([*problems[:PROBLEMS_MAX], *(["and more"] if len(problems) > PROBLEMS_MAX else ())])
