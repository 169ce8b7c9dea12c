"""Finds out at the leader how far the agents, proxies and peers of its datacenter have followed the mesh's roots."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from heapq import nsmallest
from itertools import batched

from twisted.internet.defer import Deferred, gatherResults

from txconsul.agent.cache.leaves.trusted_keys import roots_digest
from txconsul.agent.lockout.local_renewals import LocalRenewals
from txconsul.agent.lockout.renewal_queries import RenewalAnswer, RenewalQueries
from txconsul.agent.pools.pools import Pools
from txconsul.agent.server.datacenter_members import servers_in
from txconsul.api.methods.mesh import ca_rotation
from txconsul.api.rpc.forwarder import Forwarder
from txconsul.basics.steps import Steps
from txconsul.connect.ca.root_records import distrust_obstacle
from txconsul.connect.ca.spiffe import trust_domain
from txconsul.door.authorizer import Authorizer
from txconsul.door.server_context import ServerContext
from txconsul.records.health import CRITICAL
from txconsul.records.mesh.ca_rotation import CARotationProgress, CARotationRequest, ConnectedProxies
from txconsul.records.peering import FAILING
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import OLDEST_RELEASE, ServerParts, has_extensions
from txconsul.state.catalog.external_nodes import has_agent

#: The most entries in each list of the progress.
NAMES_MAX = 20
#: Seconds after which a server counts as one without proxies.
RESPONSE_SECONDS = 3.0
#: So many members or instances are examined in one step.
_STEP_SIZE = 200


class _Tally:
    """The lines about those who are not ready, and the numbers of agents."""

    def __init__(self) -> None:
        self.late: list[str] = []
        self.unconfirmed: list[str] = []
        self.agents = self.ready_agents = 0


class RotationSurvey:
    """See L{txconsul.door.agent_context.RotationSurveying}."""

    def __init__(
        self, server: ServerContext, pools: Pools, forwarder: Forwarder, queries: RenewalQueries, own: LocalRenewals
    ) -> None:
        self._server = server
        self._pools = pools
        self._forwarder = forwarder
        self._queries = queries
        self._own = own

    def connected_proxies(self) -> ConnectedProxies:
        return ConnectedProxies(names=tuple([f"{one.node}/{one.id}" for one in self._own.envoys() if one.node]))

    async def progress(self, token: str, authorizer: Authorizer) -> CARotationProgress:
        server, tally = self._server, _Tally()
        roots, configuration = tuple(server.store.tables.ca_roots.rows.values()), server.store.tables.ca_config.rows
        active = next((root for root in roots if root.active), None)
        domain = "" if active is None else trust_domain(configuration[""].cluster_id)
        members = [*self._pools.lan.core.members]
        await server.slices.run(self._count_agents(members, self._queries.ask(roots_digest(roots)), tally))
        if proxies := await server.slices.run(self._count_other_nodes({one.name.lower() for one in members}, tally)):
            connected = await self._connected_at_all_servers(token)
            tally.late += [line for name, (line, runs) in proxies.items() if runs and name not in connected]
            tally.unconfirmed += [line for name, (line, runs) in proxies.items() if not runs and name not in connected]
        tally.unconfirmed += self._disconnected_peers(authorizer)
        return CARotationProgress(
            datacenter=server.status.datacenter,
            primary_datacenter=server.primary or server.status.datacenter,
            trust_domain=domain,
            active_root_id="" if active is None else active.id,
            old_roots=sum(not root.active for root in roots),
            obstacle=distrust_obstacle(roots),
            agents=tally.agents,
            ready_agents=tally.ready_agents,
            num_late=len(tally.late),
            late=tuple(nsmallest(NAMES_MAX, tally.late)),
            num_unconfirmed=len(tally.unconfirmed),
            unconfirmed=tuple(nsmallest(NAMES_MAX, tally.unconfirmed)),
            other_datacenters=tuple(server.authority.other_datacenters()),
            older_servers=tuple(server.leader.servers_before(OLDEST_RELEASE)),
        )

    def _count_agents(self, members: list[Member], answers: Mapping[str, RenewalAnswer], tally: _Tally) -> Steps[None]:
        """Count the members of the pool, and the agents that should be among them. Only an answer makes one ready."""
        for batch in batched(members, _STEP_SIZE, strict=False):
            for member in filter(self._server.is_admitted, batch):
                if member.status is not MemberStatus.ALIVE:
                    tally.unconfirmed.append(f"{member.name}: the agent is down")
                    continue
                answer = answers.get(member.name) or RenewalAnswer(_why_silent(member))
                tally.agents += 1
                tally.ready_agents += not answer.late
                tally.late += [f"{member.name}: {answer.late}"] if answer.late else ()
                tally.unconfirmed += [f"{member.name}: {answer.unconfirmed}"] if answer.unconfirmed else ()
            yield

    def _count_other_nodes(self, members: Container[str], tally: _Tally) -> Steps[dict[str, tuple[str, bool]]]:
        """
        Count the nodes outside the pool that have instances in the mesh.

        @return: their proxies without an agent, by C{node/ID}: the line for one that is not connected to a server, and
            whether its checks say that it runs.
        """
        store, unseen, proxies = self._server.store, self._server.unseen, {}
        missing = {name.lower(): name for name in unseen.candidates() if unseen.since(name)}
        nodes = [node for key, node in store.tables.nodes.rows.items() if key not in members]
        for node in nodes:
            key, found = node.node.lower(), store.catalog.services_on(node.node)[1]
            in_mesh = [one for one in (found[1] if found else ()) if one.kind or one.connect.native]
            if in_mesh and has_agent(store.tables, key):
                missing[key] = node.node
                continue
            failing = {check.service_id for check in store.catalog.node_checks(key)[1] if check.status == CRITICAL}
            for service in in_mesh:
                line = f"{node.node}: {service.id} has no agent, and is not connected to a server"
                proxies[f"{key}/{service.id}"] = line, bool(service.kind) and failing.isdisjoint(("", service.id))
                yield
            yield
        tally.unconfirmed += [f"{name}: the agent is down" for key, name in missing.items() if key not in members]
        return proxies

    async def _connected_at_all_servers(self, token: str) -> set[str]:
        alive = [one for one in servers_in(self._pools.lan) if one.status is MemberStatus.ALIVE]
        replies = await gatherResults([self._connected_at(server, token) for server in alive])
        return {name for reply in replies for name in reply.names}

    def _connected_at(self, other: ServerParts, token: str) -> Deferred[ConnectedProxies]:
        request = CARotationRequest(datacenter=other.datacenter)
        asking = self._forwarder.ask(other, ca_rotation.connected_proxies.name, request, token)
        return asking.addTimeout(RESPONSE_SECONDS, self._server.clock).addErrback(lambda _: ConnectedProxies())

    def _disconnected_peers(self, authorizer: Authorizer) -> Iterator[str]:
        server = self._server
        for peering in server.store.peerings.all() if hasattr(server, "peering") else ():
            if peering.is_active and server.peering.with_stream_status(peering).state == FAILING:
                shown = f"the cluster peer {peering.name}" if authorizer.may("read", "peering") else "a cluster peer"
                yield f"{shown} is not connected"


def _why_silent(member: Member) -> str:
    return "has not answered yet" if has_extensions(member) else "runs Consul, which never answers"
