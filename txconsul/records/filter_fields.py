"""
The fields that a filter can select, and the operators of each.

They are derived from the declarations of the records. Every declared field can be selected, except for indexes, fields
without a fixed structure, and those in L{HIDDEN}.

Source: Consul's page on filtering, which lists operators by kind of value and the fields of each endpoint.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import NamedTuple

from txconsul.language.bexpr_grammar import Operator
from txconsul.language.go.strconv import parse_bool, parse_float, parse_int, parse_uint
from txconsul.records.agent import AgentServiceResponse
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import Node, ServiceNode
from txconsul.records.catalog.services import ConnectProxyConfig, EnvoyExtension, NodeService, ServiceConnect, Upstream
from txconsul.records.field_declarations import Field, Kind, Shape, fields_of
from txconsul.records.health import HealthCheck
from txconsul.records.mesh.intentions import Intention

#: Fields that filters cannot select, by record class (also for its subclasses): internal ones, and ones that may
#: change.
HIDDEN: Mapping[type[Record], frozenset[str]] = {
    Node: frozenset({"locality"}),
    ServiceNode: frozenset({"service_locality", "service_ports"}),
    AgentServiceResponse: frozenset({"content_hash", "datacenter", "locality", "ports"}),
    NodeService: frozenset({"locality", "locally_registered_as_sidecar", "ports"}),
    ServiceConnect: frozenset({"sidecar_service", "peer_meta"}),
    HealthCheck: frozenset({"definition"}),
    ConnectProxyConfig: frozenset({"config", "mutual_tls_mode"}),
    Upstream: frozenset({"config", "ingress_hosts", "centrally_configured"}),
    EnvoyExtension: frozenset({"arguments"}),
    Intention: frozenset({"permissions", "jwt", "created_at", "updated_at", "hash", "default_addr", "default_port"}),
}
_INDEXES = frozenset({"create_index", "modify_index"})

_EQUALITY = frozenset({Operator.EQUAL, Operator.NOT_EQUAL})
_MEMBERSHIP = frozenset({Operator.IN, Operator.NOT_IN})
_PATTERN = frozenset({Operator.MATCHES, Operator.NOT_MATCHES})
_EMPTINESS = frozenset({Operator.IS_EMPTY, Operator.IS_NOT_EMPTY})


class Selectable(NamedTuple):
    """
    A field, or a value in it.

    @ivar operators: the operators that it supports.
    @ivar value: converts a string in the expression to the value that the field is compared with; raises L{NumError}.
    @ivar within: what can be selected in it, by name.
    @ivar every: for a map: the selectable for the value of every key.
    @ivar attribute: the attribute name in the record.
    @ivar shape: its declared type.
    """

    operators: frozenset[Operator]
    value: Callable[[str], object]
    within: Mapping[str, Selectable]
    every: Selectable | None
    attribute: str
    shape: Shape


@cache
def selectable_fields(record: type[Record]) -> Mapping[str, Selectable]:
    """Return what can be selected in a record, by JSON name."""
    hidden = _INDEXES.union(*[HIDDEN.get(base, ()) for base in record.__mro__])
    selectable = {}
    for field in fields_of(record):
        if field.attribute not in hidden and field.shape.kind is not Kind.ANY:
            selectable[field.wire] = _selectable_field(field)
    return selectable


def _selectable_field(field: Field) -> Selectable:
    shape = field.shape
    if shape.kind is Kind.BYTES and field.text:
        shape = Shape(Kind.SCALAR, bytes, shape.optional)
    return _selectable_shape(shape, field.attribute, field.unsigned)


def _selectable_shape(shape: Shape, attribute: str = "", unsigned: bool = False) -> Selectable:
    no_operators = frozenset[Operator]()
    if shape.kind is Kind.SCALAR:
        textual = shape.of in (str, bytes)
        operators = _EQUALITY | _MEMBERSHIP | _PATTERN if textual else _EQUALITY
        return Selectable(operators, _parser_for(shape.of, unsigned), {}, None, attribute, shape)
    if shape.kind is Kind.RECORD:
        return Selectable(no_operators, str, selectable_fields(shape.of), None, attribute, shape)
    if shape.kind is Kind.LIST:
        item = shape.of
        if item.kind is Kind.SCALAR:
            return Selectable(_EMPTINESS | _MEMBERSHIP, _parser_for(item.of, False), {}, None, attribute, shape)
        item_fields = {} if item.kind is Kind.ANY else _selectable_shape(item).within
        return Selectable(_EMPTINESS, str, item_fields, None, attribute, shape)
    if shape.kind is Kind.MAP:
        map_value = None if shape.of.kind is Kind.ANY else _selectable_shape(shape.of)
        return Selectable(_EMPTINESS | _MEMBERSHIP, str, {}, map_value, attribute, shape)
    if shape.kind is Kind.BYTES:  # in Go, a list of small numbers
        return Selectable(_EMPTINESS | _MEMBERSHIP, _parse_byte, {}, None, attribute, shape)
    return Selectable(no_operators, str, {}, None, attribute, shape)


def _parser_for(kind: type, unsigned: bool) -> Callable[[str], object]:
    """The function that parses a value of this type."""
    if kind is int:
        return parse_uint if unsigned else parse_int
    return _PARSED[kind]


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


_PARSED: Mapping[type, Callable[[str], object]] = {bool: parse_bool, float: parse_float, str: str, bytes: _encode}


def _parse_byte(text: str) -> int:
    return parse_uint(text, 8)
