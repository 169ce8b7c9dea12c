"""Tells other commands which set has an object."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from copy import copy
from typing import Any

from txconsul.cli.api_client import APIClient, ApiError
from txconsul.cli.commands.apply.marks import read_mark, take_mark
from txconsul.cli.commands.apply.record import all_records
from txconsul.cli.commands.apply.record_format import digest_of
from txconsul.cli.objects.datacenter_client import find_datacenters
lazy from txconsul.cli.commands.apply.kinds.table import kind_for


def find_sets(client: APIClient, kind: str, objects: Iterable[Mapping[str, Any] | None]) -> list[str]:
    """
    Return the names of the sets that have any of some objects, as far as the token can find that out. It never fails.

    @param kind: that of a config entry, or C{key}, C{policy}, C{role}, C{auth-method}, C{binding-rule} or C{token}.
    @param objects: the API's JSON, also of deleted objects and of earlier versions. For a key, C{Key} is enough.
    """
    given = [one for one in objects if one]
    if kind == "token" or not given:
        return []
    field = {"key": "Key", "binding-rule": "AuthMethod"}.get(kind, "Name")
    names = [one.get(field) or kind for one in given]  # the entry of the kind mesh has no Name
    marks = [take_mark(one)[1] for one in given]
    found = {read_mark(mark, kind, name, None).owner for mark, name in zip(marks, names, strict=True)} - {""}
    if not found:
        kind = "auth-method" if kind == "binding-rule" else kind
        digests = {digest_of((kind, name if kind == "key" else name.lower())) for name in names}
        of_set = kind_for(kind)
        with suppress(ApiError):
            cluster = find_datacenters(copy(client))  # filtered records are no hidden results of the command
            records = all_records(of_set.datacenter(cluster), of_set.FOLDER)[0]
            found = {one.owner for one in records if not digests.isdisjoint(one.versions)}
    return sorted(found)
