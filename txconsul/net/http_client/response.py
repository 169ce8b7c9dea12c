"""The response to a request. The blocking client imports this module, so it must not import Twisted."""

from __future__ import annotations

import json
from typing import Any

import msgspec


class Response(msgspec.Struct, frozen=True):
    """
    The response to a request.

    @ivar headers: by their names in lower case.
    @ivar body: its last bytes, if it is longer than the request allowed.
    @ivar body_size: the number of bytes that were received, kept or not.
    """

    status: int
    reason: str
    headers: dict[str, str]
    body: bytes
    body_size: int

    def json(self) -> Any:
        """The body, decoded."""
        return json.loads(self.body)

    @property
    def text(self) -> str:
        """The body as text; U+FFFD stands for what is not UTF-8."""
        return self.body.decode("utf-8", "replace")

    @property
    def index(self) -> int:
        """C{X-Consul-Index}, from which the next blocking query continues."""
        return int(self.headers["x-consul-index"])
