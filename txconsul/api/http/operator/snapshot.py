"""
C{/v1/snapshot}: save and restore the whole state.

Source: Consul's documentation of the snapshot HTTP API.
"""

from __future__ import annotations

from io import BytesIO
from typing import TYPE_CHECKING, BinaryIO

from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, IGNORED, Action, RouteCall
from txconsul.api.http.responses import meta_head
from txconsul.api.http.route_definition import Route, call_door, datacenter, render_result, respond
from txconsul.api.methods.operator import snapshot
from txconsul.door.read_responses import ReadResponse
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.codec import json
from txconsul.records.operator.snapshot_requests import Notices, SnapshotRequest

if TYPE_CHECKING:
    from txconsul.door.server_parts import SnapshotDownload


def _serve_save(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    allow_stale = call.target.has("stale") and not call.target.get("max_stale")  # only the leader is surely recent
    snapshot_request = SnapshotRequest(datacenter=datacenter(api, call.target), allow_stale=allow_stale)
    return respond(api, call, snapshot.save, snapshot_request, _render_archive)


def _render_archive(api: API, call: RouteCall, saved: SnapshotDownload) -> HTTPResponse:
    head = (
        meta_head(ReadResponse(saved.index, None, saved.last_contact, saved.known_leader))
        + b"Content-Type: application/x-gzip\r\n"
    )
    return HTTPResponse(200, api.settings.common_head + head, saved.pieces)


def _serve_restore(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
    def restore(archive: BinaryIO) -> Notices | Deferred[Notices]:
        snapshot_request = SnapshotRequest(
            datacenter=datacenter(api, call.target), allow_stale=call.target.has("stale"), archive=archive
        )
        return call_door(api.door, snapshot.restore, snapshot_request, call.context)

    if request.sink is None:
        result = restore(BytesIO(request.body))
    else:
        file = request.sink.file
        result = file.finish().addCallback(restore).addBoth(_close_archive, file)
    return render_result(api, result, call, _render_restore)


def _close_archive[V](result: V, archive: BinaryIO) -> V:
    archive.close()
    return result


def _render_restore(api: API, call: RouteCall, notices: Notices) -> HTTPResponse:
    if notices:
        body = json.encode({"Notices": notices})
        return HTTPResponse(200, api.settings.common_head + b"Content-Type: application/json\r\n", body)
    return HTTPResponse(200, api.settings.common_head + b"Content-Type: application/octet-stream\r\n", b"")


ROUTES = [
    Route(
        b"/v1/snapshot", {"GET": Action(_serve_save, tenancy=IGNORED), "PUT": Action(_serve_restore, tenancy=IGNORED)}
    )
]
