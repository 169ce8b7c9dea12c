"""
Prepared queries: their definitions, requests and responses.

Source: Consul's documentation of the prepared query HTTP API; Consul's type PreparedQuery and its
requests.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from txconsul.records.base import HIDE_JSON, OMIT_WIRE, Duration, Record, Uint
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.query import NOWHERE, QuerySource, ReadRequest, WriteRequest

#: The only type of template: it matches every name that starts with its own.
NAME_PREFIX_MATCH = "name_prefix_match"


class QueryFailoverTarget(Record, frozen=True):
    """A failover target: a datacenter or a peer."""

    datacenter: str = ""
    peer: str = ""


class QueryFailoverOptions(Record, frozen=True):
    """
    Where to search if there are no instances in this datacenter.

    @ivar nearest_n: first in this number of other datacenters, the nearest first.
    @ivar datacenters: then in these.
    @ivar skip_local_datacenter: do not search this datacenter, unless a target contains it.
    @ivar targets: replace both.
    """

    datacenters: tuple[str, ...] | None = None
    nearest_n: int = 0
    skip_local_datacenter: bool = False
    targets: tuple[QueryFailoverTarget, ...] | None = None


class QueryDNSOptions(Record, frozen=True):
    """@ivar ttl: the TTL of DNS answers, as a Go duration; empty for the agent's setting for the service."""

    ttl: str = ""


class ServiceQuery(Record, frozen=True):
    """
    The criteria for instances.

    @ivar connect: only instances that are reachable in the mesh.
    @ivar ignore_check_ids: checks that are ignored.
    @ivar include_all: regardless of checks; C{only_passing}: only with all checks passing. Otherwise no check may be
        critical.
    @ivar near: sort by the distance to this node; C{_agent} is the node of the agent that receives the request, C{_ip}
        the one with the client's address.
    @ivar node_meta: required metadata of the node, and C{service_meta} of the instance.
    @ivar peer: the peer from which the service was imported.
    @ivar sameness_group: of the Enterprise edition.
    @ivar tags: required tags; those that start with an exclamation mark are excluded.
    """

    connect: bool = False
    failover: QueryFailoverOptions = QueryFailoverOptions()
    ignore_check_ids: tuple[str, ...] | None = None
    include_all: bool = False
    near: str = ""
    node_meta: dict[str, str] | None = None
    only_passing: bool = False
    peer: str = ""
    sameness_group: str = ""
    service: str = ""
    service_meta: dict[str, str] | None = None
    tags: tuple[str, ...] | None = None


class QueryTemplateOptions(Record, frozen=True):
    """
    The template options.

    @ivar regexp: matched against the whole name, for C{${match(N)}}.
    @ivar remove_empty_tags: whether to remove tags that are empty after rendering.
    @ivar type: empty for a query that is not a template.
    """

    regexp: str = ""
    remove_empty_tags: bool = False
    type: str = ""


class PreparedQuery(Record, frozen=True):
    """
    A prepared query.

    @ivar id: a UUID, assigned by the leader.
    @ivar name: an alternative to the id; for a template, the prefix of the names that it matches.
    @ivar session: the query is deleted with this session; empty for none.
    @ivar token: used when the query runs; empty for the client's token.
    """

    create_index: Uint = 0
    dns: QueryDNSOptions = QueryDNSOptions()
    id: str = ""
    modify_index: Uint = 0
    name: str = ""
    service: ServiceQuery = ServiceQuery()
    session: str = ""
    template: QueryTemplateOptions = QueryTemplateOptions()
    token: str = ""


class PreparedQueryRequest(WriteRequest, frozen=True):
    """
    Write a query.

    @ivar op: C{create}, C{update} or C{delete}.
    """

    op: str = ""
    query: PreparedQuery | None = None


class PreparedQuerySpecificRequest(ReadRequest, frozen=True):
    """Read a query by its id."""

    query_id: str = ""


class PreparedQueryExecuteRequest(ReadRequest, frozen=True):
    """
    Run or explain a query.

    @ivar agent: the agent that received the request.
    @ivar connect: overrides the query's setting.
    @ivar limit: the number of instances; 0 for all.
    @ivar source: from where to measure distances, if the client specifies it.
    """

    agent: QuerySource = NOWHERE
    connect: bool = False
    limit: int = 0
    query_id_or_name: str = ""
    source: QuerySource = NOWHERE


class PreparedQueryExecuteRemoteRequest(ReadRequest, frozen=True):
    """Run a query from another datacenter, which is included completely."""

    connect: bool = False
    limit: int = 0
    query: PreparedQuery = PreparedQuery()


class PreparedQueryExecuteResponse(Record, frozen=True):
    """
    The result of a query, with the fields of L{txconsul.records.query.QueryMeta}.

    @ivar datacenter: of the result.
    @ivar failovers: how many other targets were tried.
    @ivar near_client: the order depends on the client's address. Consul never sets this.
    @ivar peer_name: the peer of the result.
    """

    backend: int = 0
    consistency_level: str = ""
    dns: QueryDNSOptions = QueryDNSOptions()
    datacenter: str = ""
    failovers: int = 0
    index: Uint = 0
    known_leader: bool = False
    last_contact: Duration = 0
    near_client: Annotated[bool, HIDE_JSON, OMIT_WIRE] = False
    nodes: tuple[CheckServiceNode, ...] | None = None
    not_modified: bool = False
    peer_name: str = ""
    results_filtered_by_acls: bool = msgspec.field(name="ResultsFilteredByACLs", default=False)
    service: str = ""


class PreparedQueryExplainResponse(Record, frozen=True):
    """The query that a name resolves to, after rendering, with the fields of QueryMeta."""

    backend: int = 0
    consistency_level: str = ""
    index: Uint = 0
    known_leader: bool = False
    last_contact: Duration = 0
    not_modified: bool = False
    query: PreparedQuery = PreparedQuery()
    results_filtered_by_acls: bool = msgspec.field(name="ResultsFilteredByACLs", default=False)
