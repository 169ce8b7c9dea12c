"""
Every field of every config entry takes effect, is refused, or is named in the log.

A field counts as taking effect if the code that configures the mesh reads an attribute or a key of its name. So this
finds a forgotten field unless another one has the same name; the tests of each feature show the effect itself.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import get_args

from msgspec.structs import fields
from twisted.trial.unittest import SynchronousTestCase

import txconsul
from txconsul.records.base import Record
from txconsul.records.config_entry.kinds import KINDS

#: The packages that give config entries their effect.
ACTING = ("xds", "connect", "agent/mesh", "leader/mesh", "leader/peering", "state")
#: What only describes an entry, or is written by the servers.
DESCRIPTIVE = {
    *("create_index", "modify_index", "hash", "meta", "description"),
    *("Condition.last_transition_time", "Condition.reason"),
}
#: Records and fields without an effect, with all that they contain, and how a user learns that.
WITHOUT_EFFECT = {
    "APIGatewayConfigEntry": "the stream of an API gateway is refused",
    "FileSystemCertificateConfigEntry": "the stream of an API gateway is refused",
    "GatewayTLSSDSConfig": "the log says that the port stays closed",
    "HTTPRouteConfigEntry": "the stream of an API gateway is refused",
    "InlineCertificateConfigEntry": "the stream of an API gateway is refused",
    "JWKSTLSCertificate.ca_certificate_provider_instance": "the log says that Envoy does not implement it",
    "SamenessGroupConfigEntry": "the entry is refused",
    "TransparentProxyMeshConfig": "the log names the Mode of a transparent proxy",
}


def names_in_use() -> set[str]:
    """Return the attributes and the literal strings in the acting code."""
    names = set()
    for path in (path for package in ACTING for path in (Path(txconsul.__file__).parent / package).rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Attribute):
                names.add(node.attr)
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                names.add(node.value)
    return names


def records_in(annotation: object) -> Iterator[type[Record]]:
    """Return the records in the type of a field."""
    if isinstance(annotation, type) and issubclass(annotation, Record):
        yield annotation
    for argument in get_args(annotation):
        yield from records_in(argument)


def ignored_fields(record: type[Record], used: set[str]) -> Iterator[str]:
    """Return the fields of a record, at any depth, that nothing accounts for."""
    for field in () if record.__name__ in WITHOUT_EFFECT else fields(record):
        name = f"{record.__name__}.{field.name}"
        if name in WITHOUT_EFFECT or {name, field.name} & DESCRIPTIVE:
            continue
        if field.name not in used:
            yield name
        for inner in records_in(field.type):
            yield from ignored_fields(inner, used)


class EntryFieldTests(SynchronousTestCase):
    """The fields of all kinds of entries."""

    def test_noneIsIgnored(self) -> None:
        """Each is read, or is listed here with the way in which it is refused or logged."""
        used = names_in_use()
        self.assertEqual(sorted({name for entry in KINDS.values() for name in ignored_fields(entry, used)}), [])
