"""
C{/v1/txconsul/config/validate}: checks a config entry without writing it. Consul has no such path.

C{Checked} in the response is false if only syntax and types were checked, because the servers run Consul.
C{PrimaryDatacenter} is where entries are written: C{?cas} needs the C{ModifyIndex} from there.
"""

from __future__ import annotations

from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, Action, RouteCall
from txconsul.api.http.mesh.config_entries import decode_entry
from txconsul.api.http.responses import json_value
from txconsul.api.http.route_definition import Route, datacenter
from txconsul.api.methods.mesh import config_entries
from txconsul.door.method_registry import call_method
from txconsul.errors import BadRequest, TxconsulError, is_unknown_method
from txconsul.language.hcl.key_line_numbers import line_prefix
from txconsul.language.hcl.one_object import require_one_object
from txconsul.language.hcl.scanner import HCLError
from txconsul.language.hcl.values import parse
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.weak_decode import BadValue

#: The longest HCL, and the longest text in which the lines of an error are searched. Both happen in a thread, but
#: before the token is checked.
TEXT_BYTES_MAX = 128 * 1024


def _decode_hcl(text: str) -> ConfigEntry:
    try:
        require_one_object(text)
        return entry_from(parse(text))
    except (BadValue, HCLError) as error:
        raise BadRequest(str(error)) from None


async def _decode(api: API, body: bytes) -> ConfigEntry:
    """Decode JSON as a write does, or else HCL as C{config write} does. Errors about fields name their lines."""
    is_json, is_long = body.lstrip().startswith(b"{"), len(body) > TEXT_BYTES_MAX
    if is_long and not is_json:
        raise BadRequest(f"An entry in HCL may have at most {TEXT_BYTES_MAX} bytes. Write longer ones in JSON")
    text = body.decode("utf-8", "replace")
    try:
        decoded = api.do_long(decode_entry(body)) if is_json else api.parse_in_thread(lambda: _decode_hcl(text))
        return await decoded if isinstance(decoded, Deferred) else decoded
    except BadRequest as error:
        message = str(error).removeprefix("Request decoding failed: ")
    line_numbers = "" if is_long else await api.parse_in_thread(lambda: line_prefix(text, message))
    raise BadRequest(line_numbers + message)


async def _validate(api: API, call: RouteCall, body: bytes) -> HTTPResponse:
    entry = await _decode(api, body)
    op = "delete" if call.target.has("delete") else "upsert"
    change = ConfigEntryRequest(datacenter=datacenter(api, call.target), op=op, entry=entry)
    try:
        primary = await call_method(api.door.call, config_entries.validate, change, call.context)
    except TxconsulError as error:
        if not is_unknown_method(error, config_entries.validate.name):
            raise
        primary = ""  # servers of Consul check an entry only when it is written
    result = {"Checked": bool(primary), "Entry": entry.normalize(), "PrimaryDatacenter": primary}
    return json_value(api.settings, result, call.pretty)


def _serve_validation(api: API, call: RouteCall, request: Request) -> Deferred[HTTPResponse]:
    return Deferred.fromCoroutine(_validate(api, call, request.body))


ROUTES = [Route(b"/v1/txconsul/config/validate", {"POST": Action(_serve_validation)})]
