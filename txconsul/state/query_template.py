"""
Prepared query templates: the requested name is inserted into all strings of the query.

Source: Consul's documentation of prepared query templates.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.language.query_template import BadEvaluation, CompiledTemplate, TemplateValues
from txconsul.language.query_template_syntax import BadQueryTemplate
from txconsul.language.regexp.groups import GroupPattern
from txconsul.language.regexp.syntax import BadRegexp
from txconsul.records.catalog.prepared_queries import (
    NAME_PREFIX_MATCH,
    PreparedQuery,
    QueryFailoverTarget,
    ServiceQuery,
)

#: How many rendered queries are cached: some KB each, with the longest names.
RENDERED_KEPT = 64

#: C{(path, text) -> text}; the path is the location of the text for errors.
_Visit = Callable[[str, str], str]


class QueryTemplate:
    """
    A compiled query template. It is checked by rendering it with its own name, the shortest possible one.

    @raise InvalidRequest: the query's type is unknown, a template string or the regular expression is invalid, or
        rendering fails.
    """

    def __init__(self, query: PreparedQuery, *, is_stored: bool = False) -> None:
        """
        Compile the template of a query.

        @param is_stored: the query is committed, perhaps by Consul, so the limits for requests do not apply.
        """
        self._is_stored = is_stored
        options = query.template
        if options.type != NAME_PREFIX_MATCH:
            raise InvalidRequest(f"Bad Template.Type '{options.type}'")
        self._query = query
        self._templates: dict[str, CompiledTemplate] = {}
        _visit_service(query.service, self._parse)
        self._pattern: GroupPattern | None = None
        if options.regexp:
            try:
                self._pattern = GroupPattern(options.regexp, is_stored=is_stored)
            except BadRegexp as error:
                raise InvalidRequest(f"Bad Regexp: {error}") from None
        self._render(query.name, "")
        self._rendered: dict[tuple[str, str], PreparedQuery] = {}

    @property
    def height(self) -> int:
        """The number of levels of the highest syntax tree, of a string or of the regular expression."""
        pattern = 0 if self._pattern is None else self._pattern.height
        return max(pattern, *[template.height for template in self._templates.values()])

    def _parse(self, path: str, text: str) -> str:
        try:
            self._templates[path] = CompiledTemplate(text, is_stored=self._is_stored)
        except BadQueryTemplate as error:
            raise InvalidRequest(f"Bad format '{text}' in Service{path}: {error}") from None
        return text

    def render(self, name: str, segment: str) -> PreparedQuery:
        """
        Render the query for a name.

        @param segment: the network segment of the agent that received the request.
        @raise InvalidRequest: a template string cannot be rendered.
        """
        rendered = self._rendered
        cached = rendered.pop((name, segment), None)
        query = rendered[name, segment] = self._render(name, segment) if cached is None else cached
        if len(rendered) > RENDERED_KEPT:
            del rendered[next(iter(rendered))]
        return query

    def _render(self, name: str, segment: str) -> PreparedQuery:
        query = self._query
        matches = self._pattern.match(name) if self._pattern is not None else ()
        scope = TemplateValues(name, query.name, name.removeprefix(query.name), segment, matches)

        def fill_in(path: str, text: str) -> str:
            try:
                return self._templates[path].render(scope)
            except BadEvaluation as error:
                raise InvalidRequest(f"Bad evaluation for '{text}' in Service{path}: {error}") from None

        service = _visit_service(query.service, fill_in)
        if query.template.remove_empty_tags:
            service = replace(service, tags=tuple([tag for tag in service.tags or () if tag]))
        return replace(query, service=service)


def template_characters(query: PreparedQuery) -> int:
    """
    Return the total length of a template's name, regular expression and strings.

    A string without a dollar sign is not parsed, so it counts as one character.
    """
    lengths = [len(query.name), len(query.template.regexp)]

    def collect(path: str, text: str) -> str:
        lengths.append(len(text) if "$" in text else 1)
        return text

    _visit_service(query.service, collect)
    return sum(lengths)


def _visit_service(service: ServiceQuery, visit: _Visit) -> ServiceQuery:
    """Copy the service query with every string replaced by C{visit}, in Consul's order."""
    name = visit(".Service", service.service)
    group = visit(".SamenessGroup", service.sameness_group)
    failover = service.failover
    datacenters = _visit_list(failover.datacenters, ".Failover.Datacenters", visit)
    targets = _visit_each(
        failover.targets, lambda number, target: _visit_target(target, f".Failover.Targets[{number}]", visit)
    )
    return replace(
        service,
        service=name,
        sameness_group=group,
        failover=replace(failover, datacenters=datacenters, targets=targets),
        ignore_check_ids=_visit_list(service.ignore_check_ids, ".IgnoreCheckIDs", visit),
        near=visit(".Near", service.near),
        tags=_visit_list(service.tags, ".Tags", visit),
        node_meta=_visit_map(service.node_meta, ".NodeMeta", visit),
        service_meta=_visit_map(service.service_meta, ".ServiceMeta", visit),
        peer=visit(".Peer", service.peer),
    )


def _visit_target(target: QueryFailoverTarget, path: str, visit: _Visit) -> QueryFailoverTarget:
    peer = visit(f"{path}.Peer", target.peer)
    return QueryFailoverTarget(peer=peer, datacenter=visit(f"{path}.Datacenter", target.datacenter))


def _visit_each[V](values: tuple[V, ...] | None, visit: Callable[[int, V], V]) -> tuple[V, ...] | None:
    return None if values is None else tuple([visit(number, value) for number, value in enumerate(values)])


def _visit_list(values: tuple[str, ...] | None, path: str, visit: _Visit) -> tuple[str, ...] | None:
    return _visit_each(values, lambda number, value: visit(f"{path}[{number}]", value))


def _visit_map(values: dict[str, str] | None, path: str, visit: _Visit) -> dict[str, str] | None:
    """Replace a map's values; its keys stay as they are."""
    return None if values is None else {key: visit(f"{path}[{key}]", values[key]) for key in sorted(values)}
