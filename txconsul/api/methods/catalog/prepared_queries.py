"""
PreparedQuery: create, change and read queries; L{txconsul.api.methods.catalog.query_execution} runs them.

Source: Consul's documentation of the prepared query HTTP API.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.acl.write_permissions import WritePermissions
from txconsul.api.methods.new_capitals import refuse_new_capitals
from txconsul.api.methods.unapplied_writes import is_being_deleted
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rows, read, write
from txconsul.errors import InvalidRequest, NotFound, PermissionDenied, invalid_as
from txconsul.language.duration import BadDuration, parse_duration
from txconsul.records.catalog.metadata_validation import check_metadata_filter
from txconsul.records.catalog.prepared_queries import (
    PreparedQuery,
    PreparedQueryRequest,
    PreparedQuerySpecificRequest,
    QueryDNSOptions,
    ServiceQuery,
)
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.command import Command
from txconsul.state.db.uuid_keys import query_key
from txconsul.state.db.watches import prepared_query as query_watch
from txconsul.state.db.watches import table

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store

#: Replaces a token in responses to those who may not see it. It is refused as a token in writes.
REDACTED = "<hidden>"
#: The size of a template in a request: every server compiles it without a pause. Stored ones may be larger.
TEMPLATE_CHARACTERS_MAX = 10_000
#: The levels of its syntax trees. The limit leaves room in Python's stack.
TEMPLATE_HEIGHT_MAX = 300
_REFUSAL = "raft apply failed"


class QueryNotFound(NotFound):
    """No query has this ID, or matches this name."""

    text = "Query not found"


# ---- writing ----


def _query_id(request: PreparedQueryRequest, result: object, leader: LeaderContext) -> str:
    return request.query.id if request.query is not None else ""


@write(
    "PreparedQuery.Apply",
    PreparedQueryRequest,
    Command.PREPARED_QUERY,
    after=_query_id,
    refusal=_REFUSAL,
    timer="prepared-query.apply",
    reply=str,
)
def apply(
    store: Store, request: PreparedQueryRequest, authorizer: Authorizer, leader: LeaderContext
) -> PreparedQueryRequest:
    """Create, change or delete a query; returns its ID."""
    query = request.query or PreparedQuery()
    if request.op == "create":
        if query.id:
            raise InvalidRequest("ID must be empty when creating a new prepared query")
        query = replace(query, id=leader.fresh_id(lambda id: store.prepared_queries.get(id)[1] is not None))
    permissions = WritePermissions(store, leader.pending, authorizer)
    permissions.require_query(query)
    stored = None if request.op == "create" else _find_existing(store, query.id)
    if stored is not None:
        permissions.require_stored_query(stored)
    if request.op != "delete" and query.name and (stored is None or stored.name != query.name):
        authorizer.require_new_name("query", query.name)
        refuse_new_capitals(query.name)
    if request.op == "update" and is_being_deleted(leader, query.id):
        raise InvalidRequest(f"Cannot modify non-existent prepared query: '{query.id}'")
    if request.op in ("create", "update"):
        with invalid_as("Invalid prepared query"):
            _validate_query(query)
        if query.template.type:
            _validate_template(query)
    elif request.op != "delete":
        raise InvalidRequest(f"Unknown prepared query operation: {request.op}")
    return PreparedQueryRequest(datacenter=request.datacenter, op=request.op, query=query)


def _find_existing(store: Store, id: str) -> PreparedQuery:
    with invalid_as("Prepared Query lookup failed"):
        _, query = store.prepared_queries.get(id)
    if query is None:
        raise InvalidRequest(f"Cannot modify non-existent prepared query: '{id}'")
    return query


def _validate_query(query: PreparedQuery) -> None:
    """
    @raise InvalidRequest: the query is not valid. The state checks its name and session; datacenters and
        token are checked when it runs.
    """
    if not (query.name or query.template.type or query.session):
        raise InvalidRequest("Must be bound to a session")
    if query.token == REDACTED:
        raise InvalidRequest(
            f"Bad Token '{REDACTED}', it looks like a query definition with a redacted token was submitted"
        )
    _validate_service(query.service)
    _validate_dns(query.dns)


def _validate_template(query: PreparedQuery) -> None:
    """
    Compile a template as the state will, so that an unexpected error fails only this request.

    An invalid template is not proposed either.

    @raise InvalidRequest: it is too large; or it is invalid, with the text of the state's refusal, as in Consul.
    """
    from txconsul.state.query_template import QueryTemplate, template_characters  # loaded by servers at their start

    if template_characters(query) > TEMPLATE_CHARACTERS_MAX:
        raise InvalidRequest(f"Invalid prepared query: the template has more than {TEMPLATE_CHARACTERS_MAX} characters")
    with invalid_as(f"{_REFUSAL}: failed compiling template"):
        template = QueryTemplate(query)
    if template.height > TEMPLATE_HEIGHT_MAX:
        raise InvalidRequest(f"Invalid prepared query: the template nests more than {TEMPLATE_HEIGHT_MAX} levels deep")


def _validate_service(service: ServiceQuery) -> None:
    if not service.service:
        raise InvalidRequest("Must provide a Service name to query")
    failover = service.failover
    if failover.nearest_n < 0:
        raise InvalidRequest(f"Bad NearestN '{failover.nearest_n}', must be >= 0")
    if (failover.nearest_n or failover.datacenters) and failover.targets:
        raise InvalidRequest("Targets cannot be populated with NearestN or Datacenters")
    check_metadata_filter(service.node_meta)
    if service.sameness_group:
        raise InvalidRequest("sameness-groups are an enterprise-only feature")


def _validate_dns(options: QueryDNSOptions) -> None:
    if not options.ttl:
        return
    try:
        ttl = parse_duration(options.ttl)
    except BadDuration as error:
        raise InvalidRequest(f"Bad DNS TTL '{options.ttl}': {error}") from None
    if ttl < 0:
        raise InvalidRequest(f"DNS TTL '{ttl}', must be >=0")


# ---- reading ----


@read(
    "PreparedQuery.Get",
    PreparedQuerySpecificRequest,
    lambda request: (query_watch(query_key(request.query_id)),),
    reply=Rows("Queries", PreparedQuery),
)
def get(store: Store, request: PreparedQuerySpecificRequest, authorizer: Authorizer) -> tuple[int, list[PreparedQuery]]:
    """One prepared query by its ID, in a list."""
    index, query = store.prepared_queries.get(request.query_id)
    if query is None:
        raise QueryNotFound()
    if query.name or query.template.type:
        return index, [readable_query(query, authorizer)]
    return index, [_redact_token(query, authorizer)]


@read(
    "PreparedQuery.List",
    DCSpecificRequest,
    lambda request: (table("prepared-queries"),),
    reply=Rows("Queries", PreparedQuery),
)
def list_(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> tuple[int, list[PreparedQuery]]:
    """All prepared queries that the token may read."""
    index, queries = store.prepared_queries.list()
    if authorizer.may("write", "acl"):
        return index, queries
    named = [query for query in queries if query.name or query.template.type]
    return index, [_redact_token(query, authorizer) for query in authorizer.filter_readable(named, _may_read)]


def readable_query(query: PreparedQuery, authorizer: Authorizer) -> PreparedQuery:
    """
    Return a prepared query if the caller may read it; only management tokens see the query's token.

    @raise PermissionDenied: the token may not read it. Queries without a name are listed with a management token only.
    """
    named = query.name or query.template.type
    if not authorizer.may("write", "acl") and not (named and _may_read(authorizer, query)):
        raise PermissionDenied()
    return _redact_token(query, authorizer)


def _may_read(authorizer: Authorizer, query: PreparedQuery) -> bool:
    return authorizer.may("read", "query", query.name)


def _redact_token(query: PreparedQuery, authorizer: Authorizer) -> PreparedQuery:
    """The query; its token is visible only to management tokens."""
    return replace(query, token=REDACTED) if query.token and not authorizer.may("write", "acl") else query
