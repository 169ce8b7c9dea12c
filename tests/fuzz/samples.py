"""Records, states and responses from which the first inputs are encoded."""

from contextlib import suppress
from functools import cache
from random import Random
from typing import Any

from tests.api.methods.following import Server
from tests.api.methods.read_samples import requests
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.rpc.methods import SERVED
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import TxconsulError
from txconsul.records.base import Record
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.field_declarations import Kind, Shape, fields_of


def filled(record: type[Record], depth: int = 2) -> Any:
    """Return a record for the datacenter dc1, with a record in each field and list for one, down to this depth."""
    values: dict[str, Any] = {}
    for field in fields_of(record):
        shape: Shape = field.shape
        if field.attribute == "datacenter":
            values["datacenter"] = "dc1"
        elif field.attribute == "entry":
            values["entry"] = ServiceResolverConfigEntry(name="web", connect_timeout=5)
        elif depth and shape.kind is Kind.RECORD:
            values[field.attribute] = filled(shape.of, depth - 1)
        elif depth and shape.kind is Kind.LIST and shape.of.kind is Kind.RECORD:
            values[field.attribute] = (filled(shape.of.of, depth - 1),)
    return record(**values)


@cache
def server() -> Server:
    """Return a server with objects of most kinds. It must not be changed."""
    one = Server(Random(1))
    one.write(300)
    return one


@cache
def responses() -> list[tuple[str, Any, ReadResponse[Any]]]:
    """Return for each read the name of its method, a request and the response."""
    found = {}
    for name, request in requests():
        if name in SERVED and name not in found:
            with suppress(TxconsulError):
                index, value, *_ = server().served.door.views.read(METHODS[name], request, ALLOW_ALL, finish)
                if value:
                    found[name] = name, request, ReadResponse(index, value)
    return list(found.values())
