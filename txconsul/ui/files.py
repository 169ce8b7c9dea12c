"""
The files of the web UI, if it is enabled: ours, or those of C{ui_config.dir}.

The page reads its data from the API, in the browser. Every path below the UI that is not a file returns the page, which
shows what belongs to that path.

Source: Consul's documentation of C{ui_config}.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Mapping
from html import escape
from pathlib import Path

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.logger import Logger

from txconsul.api.request_dispatch import API
from txconsul.api.request_resolver import NotAPath
from txconsul.api.request_target import Redirected
from txconsul.api.responses import UI_DISABLED
from txconsul.api.route_definition import IGNORED, Action, Call, Route, decode_path
from txconsul.http.request import Request
from txconsul.http.response import Response

#: The files of this program.
_OWN = Path(__file__).parent / "web"
_INDEX = "index.html"
#: Only the program's own files are loaded, the page has no inline script, and other pages cannot embed it. So
#: registered names cannot become code.
_POLICY = (
    b"Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self';"
    b" img-src 'self' data:; base-uri 'self'; form-action 'self'; frame-ancestors 'none'\r\n"
)

_log = Logger("txconsul.http")


class _RedirectToUI(Redirected):
    """The redirection from the root to the page."""

    status = 301
    phrase = "Moved Permanently"
    with_headers = True


def disabled_routes(content_path: str) -> list[Route]:
    """The route at the path of a disabled UI, which says how to enable it."""

    def explain(api: API, call: Call, request: Request) -> Response:
        return Response(404, api.settings.index_head + b"Content-Type: text/plain; charset=utf-8\r\n", UI_DISABLED)

    return [Route(content_path.encode(), {"*": Action(explain, tenancy=IGNORED)})] if content_path != "/" else []


def web_routes(
    content_path: str,
    directory: str,
    datacenter: str,
    options: Mapping[str, object] | None = None,
    run_blocking: Callable[..., Deferred[tuple[Path, bytes, str]]] = maybeDeferred,
) -> list[Route]:
    """
    The routes of the UI, which have priority over others with the same path.

    @param content_path: the path of the UI, with slashes at both ends.
    @param directory: contains files that replace the program's own; empty for none.
    @param datacenter: the datacenter that the page shows first.
    @param options: what else the page needs from the configuration.
    @param run_blocking: calls a function that reads files with its arguments, in a thread.
    """
    from mimetypes import guess_type  # only for an agent with the UI

    root = Path(directory) if directory else _OWN
    head = b"" if directory else _POLICY
    placeholders = {
        "{{content_path}}": escape(content_path),
        "{{datacenter}}": escape(datacenter),
        "{{options}}": escape(json.dumps(options or {})),
    }

    def find(path: str) -> Path:
        """The file for a path, if there is one in the directory; else the page."""
        candidate = Path(os.path.normpath(root / path.lstrip("/")))
        return candidate if path and candidate.is_relative_to(root) and candidate.is_file() else root / _INDEX

    def read(path: str) -> tuple[Path, bytes, str]:
        """The file for a path, its content and its type. The first search for a type reads files too."""
        file = find(path)
        return file, file.read_bytes(), guess_type(file.name)[0] or "application/octet-stream"

    def serve(api: API, call: Call, request: Request) -> Deferred[Response]:
        return Deferred.fromCoroutine(respond(api, decode_path(call.path_suffix)))

    async def respond(api: API, path: str) -> Response:
        try:
            file, data, kind = await run_blocking(read, path)
        except OSError as error:
            _log.warn("Failed to read the files of the web UI: error={error}", error=error)
            raise NotAPath("404 page not found\n") from None
        if file.name == _INDEX and not directory:
            page = data.decode()
            for name, value in placeholders.items():
                page = page.replace(name, value)
            data = page.encode()
        charset = "; charset=utf-8" if kind.startswith("text/") else ""
        return Response(200, api.settings.index_head + head + f"Content-Type: {kind}{charset}\r\n".encode(), data)

    def redirect(api: API, call: Call, request: Request) -> Response:
        raise _RedirectToUI(content_path.encode(), b"")

    routes = [Route(content_path.encode(), {"*": Action(serve, tenancy=IGNORED)})]
    if content_path != "/":
        routes.append(Route(b"/", {"*": Action(redirect, tenancy=IGNORED)}))
    return routes
