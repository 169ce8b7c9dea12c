"""Reports the progress of a datacenter's last replacement, and what another one would meet. It works in short steps."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator
from heapq import nsmallest
from typing import NamedTuple

from txconsul.basics.steps import Steps
from txconsul.language.duration import SECOND
from txconsul.language.go.quote import quote
from txconsul.language.go.time import pack_time
from txconsul.leader.secure.admission import is_being_removed
from txconsul.leader.secure.replacement.writer_tokens import find_writers
from txconsul.leader.secure.root_rotation import unconfirmed_datacenters
from txconsul.leader.secure.writer import SecureWriter
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.acl.objects import ACLToken
from txconsul.records.raft.log import NO_TIME
from txconsul.records.secure.cluster import AgentRecord, SecureCluster
from txconsul.records.secure.replacement import (
    ABSENT,
    ENTRIES_MAX,
    FAILED,
    FETCHING,
    REPLACEMENT_RELEASE,
    UNCONFIRMED,
    WRITING,
    LateAgent,
    ReplacementStatus,
)
from txconsul.serf.messages import MemberStatus
from txconsul.state.replacement import is_late_copy

#: The most characters of a name or description in the status.
_NAME_MAX = 64


class AgentInPool(NamedTuple):
    """
    What gossip says of an admitted agent.

    @ivar release: that of txconsul; zeros if the agent runs Consul.
    @ivar version: that of the authority in its credentials.
    """

    status: MemberStatus
    release: tuple[int, int, int]
    version: int


#: Returns None for an agent that the LAN pool does not have.
FindMember = Callable[[AgentRecord], AgentInPool | None]


class _Agents(NamedTuple):
    """
    The names of some groups of agents.

    @ivar late: by the reason.
    @ivar owners: by the accessor IDs of their tokens.
    """

    late: dict[str, list[str]]
    of_consul: list[str]
    older: list[str]
    owners: dict[str, str]


def replacement_status(writer: SecureWriter, find_member: FindMember, caller: str) -> Steps[ReplacementStatus]:
    """Return the status for the token with the accessor ID C{caller}. All agents count as written."""
    server, cluster, replacement = writer.server, writer.cluster, writer.cluster.replacement
    writers = yield from find_writers(server.store)
    agents = yield from _group_agents(writer, cluster, find_member)
    readmitted = yield from _readmitted(writer)
    losses = yield from _losses(writer, writers)
    own_writers = [token for token in writers if token.local or not server.primary]
    others = (one for one in own_writers if one.accessor_id != caller and one.secret_id != cluster.replication_token)
    expiring = server.store.acl_tokens.with_secret(replacement.former_dns_token)[1]
    exempt = ANONYMOUS, replacement.management_accessor, "" if expiring is None else expiring.accessor_id
    has_late_copy = yield from _owns_late_copy(writer, exempt)
    late = [
        LateAgent(name=name, reason=why) for why in (UNCONFIRMED, FAILED, ABSENT) for name in _first(agents.late[why])
    ]
    return ReplacementStatus(
        datacenter=server.status.datacenter,
        primary_datacenter=server.primary or server.status.datacenter,
        other_datacenters=tuple(other.name for other in cluster.datacenters),
        number=replacement.number,
        start_time=pack_time(int(replacement.began * SECOND)) if replacement.began else NO_TIME,
        index=0 if has_late_copy else replacement.index,
        exempt=tuple(filter(None, exempt)),
        phase=replacement.phase,
        was_contested=replacement.was_contested,
        agents=len(writer.state.agents),
        num_written=len(writer.state.agents) if replacement.began else 0,
        late=tuple(late[:ENTRIES_MAX]),
        num_late=len(agents.late[UNCONFIRMED]),
        num_absent=len(agents.late[FAILED]) + len(agents.late[ABSENT]),
        late_datacenters=tuple(unconfirmed_datacenters(cluster)) if replacement.phase else (),
        writers=tuple(sorted(map(_described, others))),
        obstacles=_first(_obstacles(writer, agents, own_writers)),
        losses=_first(losses),
        older=_first(agents.older),
        readmitted=_first(readmitted),
    )


def _group_agents(writer: SecureWriter, cluster: SecureCluster, find_member: FindMember) -> Steps[_Agents]:
    state, wanted = writer.state, _wanted_version(cluster)
    groups = _Agents(defaultdict(list), [], [], {})
    for agent in [*state.agents.values()]:
        yield
        if is_being_removed(state, agent):
            continue
        groups.owners.update(dict.fromkeys(agent.tokens, agent.name))
        member = find_member(agent)
        if member is not None and member.release < REPLACEMENT_RELEASE:
            (groups.older if any(member.release) else groups.of_consul).append(agent.name)
        if (0 if member is None else member.version) < wanted:
            reasons = {MemberStatus.ALIVE: UNCONFIRMED, MemberStatus.FAILED: FAILED}
            groups.late[ABSENT if member is None else reasons.get(member.status, ABSENT)].append(agent.name)
    return groups


def _wanted_version(cluster: SecureCluster) -> int:
    """Return the least version of the authority with which an agent has done its part; 0 without a replacement."""
    if cluster.replacement.phase == WRITING:
        return cluster.authority.version + 1
    return cluster.authority.version if cluster.replacement.phase == FETCHING else cluster.replacement.version


def _owns_late_copy(writer: SecureWriter, exempt: Container[str]) -> Steps[bool]:
    """Return whether a promoted datacenter has an old token that no index tells from the new ones."""
    store = writer.server.store
    for token in () if writer.server.primary else [*store.tables.acl.tokens.rows.values()]:
        yield
        if token.accessor_id not in exempt and is_late_copy(store, token):
            return True
    return False


def _readmitted(writer: SecureWriter) -> Steps[set[str]]:
    state, names = writer.state, set[str]()
    for removed in [*state.removed.values()]:
        yield
        if (agent := state.agent(removed.name)) is not None and agent.key != removed.key:
            names.add(agent.name)
    return names


def _obstacles(writer: SecureWriter, agents: _Agents, own_writers: list[ACLToken]) -> Iterator[str]:
    """Yield the reasons why a replacement would cut an agent off, or would keep no secret."""
    for name in writer.server.leader.servers_before(REPLACEMENT_RELEASE):
        yield f"the server {name} runs Consul or an earlier release: upgrade it, or remove it"
    for name in _first(agents.of_consul):
        yield f"the agent {name} runs Consul, which cannot fetch new secrets: run txconsul there, or remove it"
    for token in own_writers:
        if token.accessor_id == ANONYMOUS:
            yield f"the anonymous token {ANONYMOUS} has acl:write: take that from it"
        elif owner := agents.owners.get(token.accessor_id):
            yield f"the token {token.accessor_id} of the agent {owner} has acl:write: take that from it"


def _losses(writer: SecureWriter, writers: list[ACLToken]) -> Steps[list[str]]:
    """Return what the servers know to depend on the tokens that a replacement ends."""
    server, secrets = writer.server, {token.secret_id for token in writers}
    losses = [
        f"the kv_replication of {quote(row.prefix)} from {row.source_datacenter}, whose token has acl:write"
        for row in server.key_replication_settings
        if row.token in secrets
    ]
    replication = server.store.acl_tokens.with_secret(writer.cluster.replication_token)[1]
    if replication is not None and not server.primary:
        links = (*(replication.policies or ()), *(replication.roles or ()), *(replication.templated_policies or ()))
        if len(links) > 1 or replication.service_identities or replication.node_identities:
            losses.append("the rights that were added to the replication token itself, and not to its policy")
    for query in [*server.store.tables.prepared_queries.rows.values()]:
        yield
        if query.token in secrets:
            losses.append(f"the prepared query {query.name[:_NAME_MAX] or query.id}, whose token has acl:write")
    return losses


def _described(token: ACLToken) -> str:
    return f"{token.accessor_id} {(token.name or token.description)[:_NAME_MAX]}".strip()


def _first(texts: Iterable[str]) -> tuple[str, ...]:
    return tuple(nsmallest(ENTRIES_MAX, texts))
