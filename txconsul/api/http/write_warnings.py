"""The header C{X-Consul-Warning}, by which a successful write tells its author about a probable mistake."""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.api.http.actions import API, RouteCall
from txconsul.api.http.responses import json_value
from txconsul.net.http_server.response import HTTPResponse

#: The longest value of the header. Proxies limit the size of a response's head.
WARNING_BYTES_MAX = 500
_CUT = "..."


def warning_line(warnings: Sequence[str]) -> str:
    r"""
    Join warnings to one line of printable ASCII, and cut it to L{WARNING_BYTES_MAX} bytes.

    >>> print(warning_line(["One\r\n.", "Caf\xe9."]))
    One\r\n. Caf\xe9.
    """
    text = " ".join(warnings)[: WARNING_BYTES_MAX + 1]
    line = "".join([letter if " " <= letter <= "~" else ascii(letter)[1:-1] for letter in text])
    return line if len(line) <= WARNING_BYTES_MAX else line[: WARNING_BYTES_MAX - len(_CUT)] + _CUT


def warning_head(warnings: Sequence[str]) -> bytes:
    """Return the header's line for the head of a response; empty if there are no warnings."""
    line = warning_line(warnings)
    return f"X-Consul-Warning: {line}\r\n".encode() if line else b""


def render_with_warnings(api: API, call: RouteCall, result: object, warnings: Sequence[str]) -> HTTPResponse:
    """Return the result of a write as JSON, with the header if there are warnings."""
    return json_value(api.settings, result, call.pretty, warning_head(warnings))
