"""
C{/v1/txn}: several operations that are applied together, or not at all.

Source: Consul's documentation of the transaction HTTP API.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, IGNORED, Action, RouteCall
from txconsul.api.http.body_limits import too_large
from txconsul.api.http.responses import json_value, meta_fields
from txconsul.api.http.route_definition import Route, check_cache_control, datacenter, options_of, respond
from txconsul.api.http.txn_input import OpInput, read_operation
from txconsul.api.methods import txn
from txconsul.api.methods.kv.keys import STORING_VERBS
from txconsul.api.methods.txn import writes
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, TooLarge
from txconsul.language.go.quote import quote
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.codec import json
from txconsul.records.txn import DATA_BYTES, TXN_OPS, TXN_OPS_MAX, TxnOp, TxnReadRequest, TxnRequest, TxnResponse

#: The most operations on nodes, services and checks. Each takes four times as long as one on a key.
CATALOG_OPS_MAX = TXN_OPS_MAX // 4
#: The longest key that a transaction stores. With escapes, it still fits into the target of a request.
KEY_BYTES_MAX = 20 << 10


def _read_ops(api: API, body: bytes, dc: str) -> tuple[TxnOp, ...]:
    try:
        items = json.parse(body)
        if items is None:
            return ()
        if not isinstance(items, list):
            raise json.BadJSON("json: cannot unmarshal a value that is no array into a list of operations")
        if len(items) > (limit := api.settings.txn_max_ops):
            raise too_large(f"Transaction contains too many operations ({len(items)} > {limit})", limit, TXN_OPS)
        if len(items) > CATALOG_OPS_MAX and (count := sum(map(_is_about_catalog, items))) > CATALOG_OPS_MAX:
            raise TooLarge(
                f"Transaction contains too many operations on nodes, services and checks ({count} > {CATALOG_OPS_MAX})"
            )
        inputs = [read_operation(item) for item in items]
        return tuple([op for item in inputs if (op := _convert_operation(api, item, dc)) is not None])
    except json.BadJSON as error:
        raise BadRequest(f"Failed to parse body: {error}") from None


def _is_about_catalog(item: object) -> bool:
    return isinstance(item, dict) and any(value is not None and name.lower() != "kv" for name, value in item.items())


def _convert_operation(api: API, op: OpInput, dc: str) -> TxnOp | None:
    """Validate an operation and convert it to its form in the Raft log; None for an empty one."""
    if op.kv is not None:
        if len(op.kv.key) > KEY_BYTES_MAX and op.kv.verb in STORING_VERBS:
            raise TooLarge(f"Key is too long ({len(op.kv.key)} > {KEY_BYTES_MAX} bytes)")
        size, limit = len(op.kv.value or b""), api.settings.kv_max_value_size
        if size > limit:
            raise too_large(
                f"Value for key {quote(op.kv.key)} is too large ({size} > {limit} bytes)", limit, DATA_BYTES
            )
        # other routes refuse such a key as part of their path
        is_checked = op.kv.verb in STORING_VERBS and not api.settings.keep_unprintable
        if is_checked and not op.kv.key.decode("utf-8", "replace").isprintable():
            raise BadRequest(
                f"Invalid key name {quote(op.kv.key)}: it has a character that cannot be printed."
                " See disable_http_unprintable_char_filter in the agent configuration."
            )
        return TxnOp(kv=op.kv.to_txn_op())
    if op.node is not None:
        return TxnOp(node=op.node.to_txn_op(dc))
    if op.service is not None:
        return TxnOp(service=op.service.to_txn_op())
    if op.check is not None:
        return TxnOp(check=op.check.to_txn_op())
    return None


def _serve_txn(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    dc = datacenter(api, call.target)
    ops = _read_ops(api, request.body, dc)
    if any(map(writes, ops)):
        return respond(api, call, txn.apply, TxnRequest(datacenter=dc, ops=ops), _render_write)
    options = options_of(api, call.target)
    check_cache_control(call)
    # Transactions never block, whatever the index.
    record = TxnReadRequest(datacenter=dc, ops=ops, options=msgspec.structs.replace(options, min_query_index=0))
    return respond(api, call, txn.read_all, record, _render_read)


def _with_409_on_errors(response: HTTPResponse, errors: Sequence[object] | None) -> HTTPResponse:
    return msgspec.structs.replace(response, status=409) if errors else response


def _render_write(api: API, call: RouteCall, response: TxnResponse) -> HTTPResponse:
    return _with_409_on_errors(json_value(api.settings, response, call.pretty), response.errors)


def _render_read(api: API, call: RouteCall, result: ReadResponse) -> HTTPResponse:
    response, carried_out = result.value
    if not carried_out:
        result = ReadResponse(0, None, known_leader=False, hidden=result.hidden)
    body = {"Results": response.results, "Errors": response.errors, **meta_fields(result)}
    known_leader = b"true" if result.known_leader else b"false"
    head = b"X-Consul-Knownleader: %b\r\nX-Consul-Lastcontact: %d\r\n" % (known_leader, int(result.last_contact * 1000))
    return _with_409_on_errors(json_value(api.settings, body, call.pretty, head), response.errors)


ROUTES = [Route(b"/v1/txn", {"PUT": Action(_serve_txn, tenancy=IGNORED)})]
