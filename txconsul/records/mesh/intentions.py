"""
Intentions as pairs of services, for the intention API.

They are stored as config entries (L{txconsul.records.config_entry.intentions}), one for each destination.

Source: Consul's documentation of intentions; the Intention methods in docs/internals/wire/rpc.md.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import HIDE_JSON, OMIT_JSON, OMIT_WIRE, TIME, Record, Uint
from txconsul.records.config_entry.intentions import IntentionJWTRequirement, IntentionPermission, SourceIntention
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.query import ReadRequest, WriteRequest
from txconsul.records.raft.log import NO_TIME

#: The wildcard for all services.
ANY = "*"
#: The only namespace without Consul's Enterprise edition.
DEFAULT_NAMESPACE = "default"


class Intention(Record, frozen=True):
    """
    Whether one service, the source, may connect to another, the destination.

    @ivar action: C{allow} or C{deny}; empty if C{permissions} decide for each request.
    @ivar default_addr: like C{default_port}, no longer used.
    @ivar id: if created with the legacy API, as are C{created_at}, C{updated_at} and C{hash}.
    @ivar jwt: the tokens that the destination requires.
    @ivar precedence: of the matching intentions, the highest one counts.
    """

    action: Annotated[str, OMIT_JSON] = ""
    create_index: Uint = 0
    created_at: Annotated[bytes, OMIT_JSON, TIME] = NO_TIME
    default_addr: Annotated[str, OMIT_JSON, OMIT_WIRE] = ""
    default_port: Annotated[int, OMIT_JSON, OMIT_WIRE] = 0
    description: Annotated[str, OMIT_JSON] = ""
    destination_name: str = ""
    destination_ns: str = ""
    destination_partition: Annotated[str, OMIT_JSON] = ""
    hash: Annotated[bytes | None, OMIT_JSON] = None
    id: Annotated[str, OMIT_JSON] = ""
    jwt: Annotated[IntentionJWTRequirement | None, OMIT_JSON] = None
    meta: Annotated[dict[str, str] | None, OMIT_JSON] = None
    modify_index: Uint = 0
    permissions: Annotated[tuple[IntentionPermission | None, ...] | None, OMIT_JSON] = None
    precedence: int = 0
    source_name: str = ""
    source_ns: str = ""
    source_partition: Annotated[str, OMIT_JSON] = ""
    source_peer: Annotated[str, OMIT_JSON] = ""
    source_sameness_group: Annotated[str, OMIT_JSON] = ""
    source_type: str = ""
    updated_at: Annotated[bytes, OMIT_JSON, TIME] = NO_TIME

    def __str__(self) -> str:
        """The intention as it is written in the reason of a decision."""
        source, destination = f"{self.source_ns}/{self.source_name}", f"{self.destination_ns}/{self.destination_name}"
        if self.source_peer:
            source = f"peer({self.source_peer})/{source}"
        id = f"ID: {self.id}, " if self.id else ""
        detail = f"Permissions: {len(self.permissions)}" if self.permissions else f"Action: {self.action.upper()}"
        return f"{source} => {destination} ({id}Precedence: {self.precedence}, {detail})"


class IntentionMutation(Record, frozen=True):
    """
    A change of one source in a destination's entry, as in the log.

    @ivar id: for changes with the legacy API; otherwise C{destination} and C{source} identify the intention.
    @ivar value: the new value; None to delete it.
    """

    destination: ServiceName = ServiceName()
    id: str = ""
    source: ServiceName = ServiceName()
    value: SourceIntention | None = None


class IntentionRequest(WriteRequest, frozen=True):
    """
    Change an intention.

    @ivar op: C{upsert} and C{delete} by name; C{create}, C{update} and C{delete} by id, with the legacy API.
        C{delete-all} removes the format from before Consul 1.9; Consul's leaders make sure that this was done.
    @ivar intention: the client's request, which the leader converts to C{mutation}.
    """

    intention: Intention | None = None
    mutation: IntentionMutation | None = None
    op: str = ""


class IntentionMatchEntry(Record, frozen=True):
    """A service by name."""

    name: str = ""
    namespace: str = ""
    partition: str = ""


class IntentionQueryMatch(Record, frozen=True):
    """
    Find intentions for services.

    @ivar type: C{source} or C{destination}: the role of the services.
    """

    entries: tuple[IntentionMatchEntry, ...] | None = None
    type: str = ""
    with_sameness_groups: bool = False


class _IntentionQueryNames(Record, frozen=True):
    """The names of two services."""

    destination_name: str = ""
    destination_ns: str = ""
    destination_partition: str = ""
    source_name: str = ""
    source_ns: str = ""
    source_partition: str = ""


class IntentionQueryCheck(_IntentionQueryNames, frozen=True):
    """Check whether one service may connect to another."""

    source_type: str = ""


class IntentionQueryExact(_IntentionQueryNames, frozen=True):
    """Find the intention with exactly these names."""

    source_peer: str = ""
    source_sameness_group: str = ""


class IntentionQueryRequest(ReadRequest, frozen=True):
    """Read intentions: one by its id or by its C{exact} names, those that C{match}, or the decision for a pair."""

    check: IntentionQueryCheck | None = None
    exact: IntentionQueryExact | None = None
    intention_id: str = ""
    match: IntentionQueryMatch | None = None


class IntentionQueryCheckResponse(Record, frozen=True):
    """@ivar allowed: whether the connection is allowed."""

    allowed: bool = False


class IntentionListRequest(ReadRequest, frozen=True):
    """@ivar legacy: only those in the format from before Consul 1.9."""

    legacy: bool = False


class ConnectAuthorizeRequest(Record, frozen=True):
    """
    Check whether the owner of a certificate may connect to a local service.

    @ivar target: the service.
    @ivar client_cert_uri: the SPIFFE id in the certificate; C{client_cert_serial} is ignored.
    """

    client_cert_serial: str = ""
    client_cert_uri: str = ""
    datacenter: Annotated[str, HIDE_JSON] = ""
    target: str = ""
    token: Annotated[str, HIDE_JSON] = ""


class ConnectAuthorization(Record, frozen=True):
    """@ivar reason: the intention that decided, or that none matched."""

    authorized: bool = False
    reason: str = ""


def precedence_order(intention: Intention) -> tuple[int, str, str, str]:
    """The key for sorting by precedence, the highest first, then by names."""
    return -intention.precedence, intention.source_peer, intention.source_name, intention.destination_name
