"""Helpers for tests of configuration entries."""

from typing import Any

from txconsul.errors import InvalidRequest
from txconsul.records.codec import json
from txconsul.records.codec.config_entry import entry_from


def problem(kind: str, **fields: Any) -> str:
    """Return why an entry of this kind with the name C{x} is refused; empty if it is valid."""
    try:
        entry_from({"Kind": kind, "Name": "x"} | fields).normalize().validate()
    except InvalidRequest as error:
        return str(error)
    return ""


def stored(kind: str, **fields: Any) -> Any:
    """Return the JSON of an entry of this kind as it is stored."""
    return json.parse(json.encode(entry_from({"Kind": kind, "Name": "x"} | fields).normalize()))
