"""
The files of the web UI, if it is enabled: ours, or those of C{ui_config.dir}.

The page reads its data from the API, in the browser. Every path below the UI that is not a file returns the page, which
shows what belongs to that path. A reverse proxy may add a prefix that the agent does not know, so the page contains no
absolute address: C{start.js} finds them in the browser.

Source: Consul's documentation of C{ui_config}.
"""

from __future__ import annotations

import json
import os
import re
import typing
from collections.abc import Callable, Mapping
from html import escape
from pathlib import Path, PurePosixPath

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.api.http.actions import API, IGNORED, Action, RouteCall, Serve
from txconsul.api.http.request_resolver import NotAPath
from txconsul.api.http.request_target import Redirected
from txconsul.api.http.responses import UI_DISABLED, json_value
from txconsul.api.http.route_definition import Route, decode_path
from txconsul.api.ui.own_files import VERSION_LENGTH, UIFiles, own_files
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse

_INDEX = "index.html"
_NOT_FOUND = "404 page not found\n"
#: The path of a file of one version.
_VERSIONED = re.compile(f"assets/([0-9a-f]{{{VERSION_LENGTH}}})/(.*)", re.DOTALL)
#: With this parameter, every path returns C{start.js}. It is the only address that the page knows at first.
_START = "txconsul-start"
#: The system's table of types is not used: a browser refuses modules if it is wrong.
_TYPES = {".html": b"text/html", ".js": b"text/javascript", ".css": b"text/css"}
_KEEP = b"Cache-Control: max-age=31536000, immutable\r\n"
_DO_NOT_KEEP = b"Cache-Control: no-cache\r\n"
#: Only the program's own files are loaded, the page has no inline script, and other pages cannot embed it. So
#: registered names cannot become code. No request repeats the page's address, which has a code after a login with OIDC.
_POLICY = (
    b"Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self';"
    b" img-src 'self' data:; base-uri 'self'; form-action 'self'; frame-ancestors 'none'\r\n"
    b"Referrer-Policy: strict-origin\r\n"
)

_log = Logger("txconsul.http")


class RunBlocking(typing.Protocol):
    """Calls a function that reads files, in a thread."""

    def __call__[T](self, function: Callable[[], T], /) -> Deferred[T]: ...


class _RedirectToUI(Redirected):
    """The redirection from the root to the page."""

    status = 301
    phrase = "Moved Permanently"
    with_headers = True


def _action(serve: Serve) -> Action:
    """Return the action for a part of the UI, which a browser must get before its user can log in."""
    return Action(serve, tenancy=IGNORED, is_for_login=True)


def _as_not_found(failure: Failure) -> HTTPResponse:
    failure.trap(OSError)
    _log.warn("Failed to read the files of the web UI: error={error}", error=failure.value)
    raise NotAPath(_NOT_FOUND)


class _OwnUI:
    """Serves the program's files."""

    def __init__(self, placeholders: Mapping[str, str], run_blocking: RunBlocking) -> None:
        self._placeholders = placeholders
        self._run_blocking = run_blocking
        self._files: UIFiles | None = None

    def serve(self, api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
        """A file, or the page."""
        path = "start.js" if call.target.has(_START) else decode_path(call.path_suffix)
        if self._files is not None:
            return self._respond(self._files, api, path)
        return self._read().addCallback(self._respond, api, path).addErrback(_as_not_found)

    def describe(self, api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
        """
        The version of the files, and the rest of the path as it has arrived. By this the page finds the API, and
        learns that the agent responds, that it was upgraded, or that a proxy changes paths.
        """

        def respond(files: UIFiles) -> HTTPResponse:
            value = {"Version": files.version, "Path": call.path_suffix.decode("utf-8", "replace")}
            return json_value(api.settings, value, call.pretty)

        return respond(self._files) if self._files else self._read().addCallback(respond).addErrback(_as_not_found)

    def _read(self) -> Deferred[UIFiles]:
        def keep(files: UIFiles) -> UIFiles:
            self._files = files
            return files

        return self._run_blocking(own_files).addCallback(keep)

    def _respond(self, files: UIFiles, api: API, path: str) -> HTTPResponse:
        versioned = _VERSIONED.fullmatch(path)
        name = versioned[2] if versioned else path
        data = files.contents.get(name) if name != _INDEX else None
        if versioned and (data is None or versioned[1] != files.version):
            raise NotAPath(_NOT_FOUND)
        if data is None:
            name, data = _INDEX, self._page(files, path)
        content_type = _TYPES.get(PurePosixPath(name).suffix, b"text/plain")
        head = b"Content-Type: %b; charset=utf-8\r\nVary: Accept-Encoding\r\n" % content_type
        return HTTPResponse(
            200, api.settings.index_head + _POLICY + (_KEEP if versioned else _DO_NOT_KEEP) + head, data
        )

    def _page(self, files: UIFiles, path: str) -> bytes:
        depth = len([segment for segment in path.split("/") if segment])
        values = {**self._placeholders, "version": files.version, "depth": str(depth)}
        return re.sub(r"{{(\w+)}}", lambda name: escape(values[name[1]]), files.contents[_INDEX].decode()).encode()


def _directory_action(root: Path, run_blocking: RunBlocking) -> Action:
    """Serves the files of C{ui_config.dir} as they are. C{root} is absolute, and has no dot segments."""
    from mimetypes import guess_type  # only for an agent with such a directory

    def read(head: bytes, path: str) -> HTTPResponse:
        """The file for a path, if there is one in the directory; else the page. Guessing a type reads files too."""
        file = Path(os.path.normpath(root / path.lstrip("/")))
        if not (path and file.is_relative_to(root) and os.path.isfile(file)):
            file = root / _INDEX
        kind = guess_type(file.name)[0] or "application/octet-stream"
        charset = "; charset=utf-8" if kind.startswith("text/") else ""
        return HTTPResponse(200, head + f"Content-Type: {kind}{charset}\r\n".encode(), file.read_bytes())

    def serve(api: API, call: RouteCall, request: Request) -> Deferred[HTTPResponse]:
        head, path = api.settings.index_head, decode_path(call.path_suffix)
        return run_blocking(lambda: read(head, path)).addErrback(_as_not_found)

    return _action(serve)


def _redirect_routes(content_path: bytes) -> list[Route]:
    """
    From the root, and from the UI's path without its last slash. A browser gets a relative address, which keeps the
    prefix of a proxy. Other clients get the same as from Consul.
    """

    def is_browser(request: Request) -> bool:
        return b"text/html" in (request.header(b"accept") or b"")

    def from_root(api: API, call: RouteCall, request: Request) -> HTTPResponse:
        raise _RedirectToUI(content_path[1:] if is_browser(request) else content_path, b"")

    def add_slash(api: API, call: RouteCall, request: Request) -> HTTPResponse:
        relative = content_path.split(b"/")[-2] + b"/"
        raise Redirected(relative if is_browser(request) else content_path, request.target.partition(b"?")[2])

    return [
        Route(b"/", {"*": _action(from_root)}),
        Route(content_path[:-1], {"*": _action(add_slash)}),
    ]


def disabled_routes(content_path: str) -> list[Route]:
    """The route at the path of a disabled UI, which says how to enable it."""

    def explain(api: API, call: RouteCall, request: Request) -> HTTPResponse:
        return HTTPResponse(404, api.settings.index_head + b"Content-Type: text/plain; charset=utf-8\r\n", UI_DISABLED)

    return [Route(content_path.encode(), {"*": _action(explain)})] if content_path != "/" else []


def web_routes(
    content_path: str,
    directory: str,
    datacenter: str,
    options: Mapping[str, object] | None = None,
    run_blocking: RunBlocking = maybeDeferred,
) -> list[Route]:
    """
    The routes of the UI, which have priority over others with the same path.

    @param content_path: the path of the UI, with slashes at both ends.
    @param directory: contains files that replace the program's own; empty for none.
    @param datacenter: the datacenter that the page shows first.
    @param options: what else the page needs from the configuration.
    """
    path = content_path.encode()
    redirects = _redirect_routes(path) if content_path != "/" else []
    if directory:
        return [Route(path, {"*": _directory_action(Path(os.path.abspath(directory)), run_blocking)}), *redirects]
    ui = _OwnUI({"datacenter": datacenter, "options": json.dumps(options or {})}, run_blocking)
    return [
        Route(path, {"*": _action(ui.serve)}),
        Route(b"/v1/txconsul/ui/", {"GET": _action(ui.describe)}),
        *redirects,
    ]
