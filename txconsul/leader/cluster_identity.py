"""
Tells whether a datacenter is still the same cluster, or a new one with the same name.

What counts is the origin of its data, which survives a restore on new servers. Consul's servers record none. So the
identity also has facts that they show, as far as their features are enabled and the token may read them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import msgspec
from twisted.internet.defer import CancelledError, Deferred, DeferredList
from twisted.python.failure import Failure

from txconsul.api.methods.acl import tokens
from txconsul.api.methods.mesh import ca
from txconsul.api.methods.operator import cluster
from txconsul.connect.ca.spiffe import trust_domain
from txconsul.door.door_context import Ask
from txconsul.door.method_registry import call_method
from txconsul.errors import ACLDisabled, NotReadyForConsistentReads, PermissionDenied, TxconsulError, Unavailable
from txconsul.language.go.time import unpack_time
from txconsul.leader.replication_reads import consistent
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.acl.requests import BY_ACCESSOR, ACLTokenGetRequest
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.query import Context
from txconsul.records.raft.status import NO_ORIGIN_YET
from txconsul.state.origin import ASSIGNED
from txconsul.state.store import Store


class ClusterIdentity(msgspec.Struct, frozen=True, omit_defaults=True):
    """
    What identifies a cluster; each field is empty if it is not known. All but C{servers} are in its snapshots.

    @ivar acls: when its anonymous token was created.
    @ivar trust_domain: of its mesh. The configuration may give a new cluster the same one.
    @ivar roots: the IDs of its root certificates.
    @ivar servers: the IDs in its Raft configuration.
    @ivar origin: see L{txconsul.state.origin}.
    @ivar descent: see L{txconsul.state.descent}.
    @ivar shared_until: only in a datacenter without token replication: its primary has had each of its global tokens
        that was created until this time, in ns since 1970.
    """

    acls: str = ""
    trust_domain: str = ""
    roots: tuple[str, ...] = ()
    servers: tuple[str, ...] = ()
    origin: str = ""
    descent: tuple[str, ...] = ()
    shared_until: int = 0

    def updated(self, seen: ClusterIdentity) -> ClusterIdentity:
        """This identity with newer facts of the same cluster."""
        return ClusterIdentity(*[getattr(seen, name) or getattr(self, name) for name in self.__struct_fields__])


class SeenIdentity(NamedTuple):
    """@ivar errors: by field, why it could not be read although its feature is not disabled."""

    identity: ClusterIdentity
    errors: Mapping[str, str]


class UnknownIdentity(TxconsulError):
    """The facts that would identify a cluster cannot be read."""


async def read_identity(ask: Ask, datacenter: str, token: str, *, is_primary: bool) -> SeenIdentity:
    """
    Read the identity of a datacenter from its leader.

    @param is_primary: otherwise only servers and origin count, since its tokens and roots are copies of the primary's.
    @raise TxconsulError: the datacenter does not respond.
    """
    request, context = consistent(DCSpecificRequest(datacenter=datacenter)), Context(token=token)

    async def servers() -> dict[str, object]:
        configuration = await call_method(ask, cluster.raft_configuration, request, context)
        if configuration.origin == NO_ORIGIN_YET:
            raise Unavailable(f"the first leader of datacenter {datacenter} has not written anything yet")
        ids = sorted([server.id for server in configuration.servers or ()])
        return {"servers": tuple(ids), "origin": configuration.origin, "descent": tuple(configuration.descent or ())}

    async def acls() -> dict[str, object]:
        anonymous = ACLTokenGetRequest(datacenter=datacenter, token_id=ANONYMOUS, token_id_type=BY_ACCESSOR)
        response = (await call_method(ask, tokens.token, consistent(anonymous), context)).value
        if response.token is None or response.source_datacenter != datacenter:
            raise TxconsulError("it has no anonymous token of its own")
        return {"acls": str(unpack_time(response.token.create_time))}

    async def mesh() -> dict[str, object]:
        roots = (await call_method(ask, ca.roots, request, Context())).value
        return {"trust_domain": roots.trust_domain, "roots": tuple(sorted([root.id for root in roots.roots or ()]))}

    reads = {"servers": servers, "acls": acls, "trust_domain": mesh} if is_primary else {"servers": servers}
    results = await DeferredList([Deferred.fromCoroutine(read()) for read in reads.values()], consumeErrors=True)
    identity = ClusterIdentity()
    errors: dict[str, str] = {}
    for name, (_, result) in zip(reads, results, strict=True):
        if not isinstance(result, Failure):
            identity = msgspec.structs.replace(identity, **result)
        elif (
            result.check(CancelledError)
            or not result.check(TxconsulError)
            or NotReadyForConsistentReads.text in result.getErrorMessage()  # a new leader, not an unknown cluster
            or (name == "servers" and not result.check(PermissionDenied))
        ):
            result.raiseException()
        elif not any(text in result.getErrorMessage() for text in (ACLDisabled.text, ca.ConnectDisabled.text)):
            errors[name] = result.getErrorMessage()
    return SeenIdentity(identity, errors)


def stored_identity(store: Store, key: str) -> ClusterIdentity:
    """Return the identity with a key in the system metadata; an empty one if there is none."""
    entry = store.tables.metadata.rows.get(key)
    return ClusterIdentity() if entry is None else msgspec.json.decode(entry.value, type=ClusterIdentity)


def own_identity(store: Store) -> ClusterIdentity:
    """Return the facts of a primary datacenter's state that its secondaries copy."""
    anonymous, roots = store.acl_tokens.of(ANONYMOUS)[1], store.tables.ca_roots.rows.values()
    return ClusterIdentity(
        acls="" if anonymous is None else str(unpack_time(anonymous.create_time)),
        trust_domain=next((trust_domain(root.external_trust_domain) for root in roots if root.active), ""),
        roots=tuple(sorted([root.id for root in roots])),
    )


def were_federated(own: ClusterIdentity, other: ClusterIdentity) -> bool:
    """
    Return whether it is proven that one of two primaries has replicated from the other. A root counts only within one
    trust domain, since independent datacenters may get the same root from Vault or from their settings.
    """
    shares_root = own.trust_domain == other.trust_domain and not set(own.roots).isdisjoint(other.roots)
    return shares_root or (bool(own.acls) and own.acls == other.acls)


def is_same_cluster(known: ClusterIdentity, seen: SeenIdentity) -> bool | None:
    """
    Return whether two identities belong to the same cluster, by the most reliable fact that both have.

    @return: None if all servers are new and nothing else tells: the cluster may be empty, or restored.
    @raise UnknownIdentity: a fact that is needed cannot be read now.
    """
    now = seen.identity
    if known.origin and now.origin not in ("", known.origin) and not now.origin.startswith(ASSIGNED):
        return False
    if known.acls and now.acls:
        return known.acls == now.acls
    if known.trust_domain and now.trust_domain and known.trust_domain != now.trust_domain:
        return False
    if not set(known.roots).isdisjoint(now.roots):
        return True
    for name, error in seen.errors.items():
        if getattr(known, name):
            raise UnknownIdentity(error)
    if known.origin and known.origin == now.origin:
        return True
    if not known.servers or not set(known.servers).isdisjoint(now.servers):
        return True
    if known.acls or (known.trust_domain and not now.trust_domain):
        return False
    return None
