"""
C{txconsul login -type=oidc}: the browser goes to the provider, and comes back to a port of this command.

Source: RFC 8252, section 7.3; Consul's documentation of the command C{login}.
"""

from __future__ import annotations

import socket
import subprocess
from contextlib import suppress
from html import escape
from http.server import BaseHTTPRequestHandler
from queue import Empty, Queue
from secrets import token_urlsafe
from socketserver import ThreadingTCPServer
from threading import Thread
from typing import NamedTuple
from urllib.parse import parse_qsl, urlsplit

from txconsul.cli.command_call import Call, Failed, failing
from txconsul.cli.commands.acl.object_requests import Item, call_api
from txconsul.cli.go_error_messages import go_quoted
from txconsul.records.acl.oidc import LOGIN_SECONDS
from txconsul.records.secrets import same_secret
from txconsul.system import IS_LINUX

_PATH = "/oidc/callback"
#: Seconds for the browser to send its request, or to read the response.
_BROWSER_SECONDS = 5.0
#: The script removes the code from the browser's address and history.
_PAGE = """<!DOCTYPE html>
<html lang="en"><meta charset="utf-8"><title>txconsul login</title><link rel="icon" href="data:,">
<script>history.replaceState(null, "", location.pathname)</script>
<p>{}</p></html>
"""


class _Callback(NamedTuple):
    """
    The browser's return.

    @ivar page: takes the text for the browser. It is joined to wait until that is sent.
    """

    parameters: dict[str, str]
    page: Queue[str]


class _Listener(ThreadingTCPServer):
    """
    Each connection has a thread, since browsers open some that they do not use.

    @ivar state: that of this login. Requests with another one are refused, and the command continues to wait.
    """

    allow_reuse_address = daemon_threads = True

    def __init__(self, host: str, port: int) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self.state = ""
        self.callbacks: Queue[_Callback] = Queue()
        super().__init__((host, port), _Handler)

    def handle_error(self, request: object, client_address: object) -> None:
        """A connection that the browser has closed is no error of the login."""


class _Handler(BaseHTTPRequestHandler):
    server: _Listener
    timeout = _BROWSER_SECONDS

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        parameters = dict(parse_qsl(query))
        if path != _PATH or not same_secret(self.server.state, parameters.get("state", "")):
            self._respond(400, "This is not the login that txconsul login has begun.")
            return
        page: Queue[str] = Queue()
        self.server.callbacks.put(_Callback(parameters, page))
        try:
            self._respond(200, page.get())
        finally:
            page.task_done()

    def _respond(self, status: int, text: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.send_header("Cache-Control", "no-store")
        self.send_header("Referrer-Policy", "no-referrer")
        self.end_headers()
        self.wfile.write(_PAGE.format(escape(text)).encode("utf-8", "replace"))

    def log_message(self, format: str, *args: object) -> None:
        """Requests are not logged, since they have the code."""


def log_in(call: Call, address: str) -> Item:
    """
    Let the user log in at the provider, and return the token.

    @param address: C{host:port}, to which the browser returns. The port 0 is any free one.
    """
    host, _, port = address.rpartition(":")
    if not (host and port.isascii() and port.isdigit()):
        raise Failed(f"-oidc-callback-listen-addr must be HOST:PORT, not {go_quoted(address)}")
    with failing(f"Error listening at {address} (see -oidc-callback-listen-addr)", OSError, OverflowError):
        listener = _Listener(host.strip("[]"), int(port))
    with listener:
        common_fields = {"AuthMethod": call.flags["method"], "ClientNonce": token_urlsafe()}
        redirect_uri = f"http://{host}:{listener.server_address[1]}{_PATH}"
        fields = {**common_fields, "RedirectURI": redirect_uri, "Meta": call.flags["meta"] or None}
        url = call_api(call.client(), "POST", "/v1/acl/oidc/auth-url", "Error logging in", fields)["AuthURL"]
        listener.state = dict(parse_qsl(urlsplit(url).query)).get("state", "")
        Thread(target=listener.serve_forever, daemon=True).start()
        try:
            call.print(f"Complete the login via your OIDC provider. Launching browser to:\n\n    {url}\n")
            open_browser(call, url)
            return _finish(call, listener.callbacks.get(timeout=LOGIN_SECONDS), common_fields)
        except Empty:
            raise Failed(f"Error logging in: the browser did not return within {LOGIN_SECONDS // 60} minutes") from None
        finally:
            listener.shutdown()


def _finish(call: Call, callback: _Callback, shared: dict[str, str]) -> Item:
    """Exchange the code for a token, and show the result in the browser."""
    parameters = callback.parameters
    try:
        if error := parameters.get("error"):
            raise Failed(f"Error logging in: the provider says {go_quoted(parameters.get('error_description', error))}")
        fields = {**shared, "State": parameters["state"], "Code": parameters.get("code", "")}
        token: Item = call_api(call.client(), "POST", "/v1/acl/oidc/callback", "Error logging in", fields)
        callback.page.put("You are logged in. You can close this tab and return to the terminal.")
        return token
    except Failed as failure:
        callback.page.put(str(failure))
        raise
    finally:
        callback.page.join()


def open_browser(call: Call, url: str) -> bool:
    """Start the program of C{BROWSER}, or else the user's default browser. Return whether it has started."""
    program = call.environment.get("BROWSER") or ("xdg-open" if IS_LINUX else "open")
    if url.startswith(("https://", "http://")):
        with suppress(OSError, ValueError):
            quiet = subprocess.DEVNULL
            browser = subprocess.Popen([program, url], stdin=quiet, stdout=quiet, stderr=quiet, start_new_session=True)
            Thread(target=browser.wait, daemon=True).start()
            return True
    call.print_error(f"Cannot start {program}. Open the URL in your browser.")
    return False
