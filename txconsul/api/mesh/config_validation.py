"""C{/v1/txconsul/config/validate}: checks a config entry without writing it. Consul has no such path."""

from __future__ import annotations

from twisted.internet.defer import Deferred

from txconsul.api.mesh.config_entries import decode_entry
from txconsul.api.request_dispatch import API
from txconsul.api.responses import json_value
from txconsul.api.route_definition import Action, Call, Route, datacenter
from txconsul.codec.config_entry import entry_from
from txconsul.door.long_reads import Steps
from txconsul.door.method_registry import call_method
from txconsul.endpoints.mesh import config_entries
from txconsul.errors import BadRequest, TxconsulError
from txconsul.http.request import Request
from txconsul.http.response import Response
from txconsul.language.hcl.key_line_numbers import line_prefix
from txconsul.language.hcl.scanner import HCLError
from txconsul.language.hcl.values import parse
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.weak_decode import BadValue

#: HCL is parsed in one step, and so is the search for the lines of an error. Longer entries must be JSON.
TEXT_BYTES_MAX = 8192


def _decode_hcl(body: bytes) -> Steps[ConfigEntry]:
    if len(body) > TEXT_BYTES_MAX:
        raise BadRequest(f"An entry in HCL may have at most {TEXT_BYTES_MAX} bytes. Write longer ones in JSON")
    try:
        parsed = parse(body.decode("utf-8", "replace"))
        yield
        return entry_from(parsed)
    except (BadValue, HCLError) as error:
        raise BadRequest(str(error)) from None


def _decode(body: bytes) -> Steps[ConfigEntry]:
    """Decode JSON as a write does, or else HCL as C{config write} does. Errors about fields name their lines."""
    try:
        return (yield from decode_entry(body) if body.lstrip().startswith(b"{") else _decode_hcl(body))
    except BadRequest as error:
        message = str(error).removeprefix("Request decoding failed: ")
    yield
    lines = line_prefix(body.decode("utf-8", "replace"), message) if len(body) <= TEXT_BYTES_MAX else ""
    raise BadRequest(lines + message)


async def _validate(api: API, call: Call, body: bytes) -> Response:
    decoded = api.do_long(_decode(body))
    entry = await decoded if isinstance(decoded, Deferred) else decoded
    op = "delete" if call.target.has("delete") else "upsert"
    change = ConfigEntryRequest(datacenter=datacenter(api, call.target), op=op, entry=entry)
    try:
        primary = await call_method(api.door.call, config_entries.validate, change, call.context)
    except TxconsulError as error:
        if not str(error).endswith(f"can't find method {config_entries.validate.name}"):
            raise
        primary = ""  # servers of Consul or of an older release check an entry only when it is written
    result = {"Checked": bool(primary), "Entry": entry.normalize(), "PrimaryDatacenter": primary}
    return json_value(api.settings, result, call.pretty)


def _serve_validation(api: API, call: Call, request: Request) -> Deferred[Response]:
    return Deferred.fromCoroutine(_validate(api, call, request.body))


ROUTES = [Route(b"/v1/txconsul/config/validate", {"POST": Action(_serve_validation)})]
