"""Placeholders for the values that differ from run to run, such as IDs, times and ports."""

import re
from typing import Any

_PEM = re.compile(r"-----BEGIN ([A-Z ]+)-----.*?-----END \1-----\n?", re.S)
_UUID = re.compile(r"\b[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-([0-9a-f]{12})\b")
_BUILT_IN_IDS = {"000000000001": "<global-management>", "000000000002": "<anonymous>"}
_TIME = re.compile(r"\b(\d{4})-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)")
_GO_TIME = re.compile(r"\b\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)? [+-]\d{4} [A-Z]{3,4}( m=[+-][\d.]+)?")
_HEX_PAIRS = re.compile(r"\b([0-9a-f]{2}:){7,}[0-9a-f]{2}\b")
_VERSION = re.compile(r"\b1\.21\.4(\+ent|dev|-dev|-?criteo\w*)?\b")
_PRINTED_INDEX = re.compile(r'\b((?:Create|Modify|Lock) ?Index"?:?\s+)[1-9]\d*')
_NUMBER = re.compile(r"\d{4,}")


def replace_printed_indexes(text: str) -> str:
    """Return the output of a command with placeholders for its indexes."""
    return _PRINTED_INDEX.sub(r"\1<index>", text)


class Placeholders:
    """The placeholders of one run, which has a folder, and ports with names such as C{s1.http}."""

    def __init__(self, folder: str, ports: dict[str, int]) -> None:
        self._folder = folder
        self._ports = {str(port): f"<port {name}>" for name, port in reversed(ports.items()) if port > 1023}

    def replace(self, value: Any, key: str = "") -> Any:
        """Return a JSON value with placeholders. C{key} is its name in the object around it."""
        if isinstance(value, dict):
            if "CreateIndex" in value and "ModifyIndex" in value:
                state = "<created>" if value["CreateIndex"] == value["ModifyIndex"] else "<modified>"
                value = {**value, "CreateIndex": "<index>", "ModifyIndex": state}
            return {self._text(name): self.replace(item, name) for name, item in value.items()}
        if isinstance(value, list):
            return [self.replace(item, key) for item in value]
        if isinstance(value, str):
            return self._text(value)
        # OpIndex is the position of an operation in its transaction.
        if key == "LTime" or (key.endswith("Index") and key != "OpIndex"):
            return "<index>" if value is not None and value > 1 else value
        return self._ports.get(str(value), value)

    def _text(self, text: str) -> str:
        text = _PEM.sub(lambda match: f"<pem {match[1].lower()}>", text).replace(self._folder, "<dir>")
        text = _UUID.sub(lambda match: _BUILT_IN_IDS.get(match[1], "<uuid>"), text)
        text = _TIME.sub(lambda match: "<zero-time>" if match[1] == "0001" else "<time>", text)
        text = _HEX_PAIRS.sub("<hex>", _GO_TIME.sub("<time>", text))
        text = _NUMBER.sub(lambda match: self._ports.get(match[0], match[0]), text)
        return _VERSION.sub("<version>", text)
