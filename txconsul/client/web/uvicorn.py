"""
Runs an application under uvicorn as a service of the mesh, without a proxy.

This module, C{exposed_server}, C{mesh_connection} and C{exchanges} use names of uvicorn that its manual does not
promise. They are checked at the start, so that a release which changes them serves nothing, instead of serving without
the checks.
"""

from __future__ import annotations

import asyncio
import inspect
import socket
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from typing import Any

try:
    import uvicorn
    from uvicorn.config import HTTP_PROTOCOLS, WS_PROTOCOLS
    from uvicorn.importer import import_from_string
except ModuleNotFoundError as error:
    raise ModuleNotFoundError("this needs uvicorn: pip install 'uvicorn>=0.47'", name="uvicorn") from error

from txconsul.client import BlockingClient
from txconsul.client.mesh.native_instance import NativeInstance
from txconsul.client.web.asgi import DEREGISTER_SECONDS
from txconsul.client.web.exposure import CannotExpose, Exposure, open_exposure
from txconsul.client.web.parent_registration import PARENT_STOPS, ParentRegistration, tell_parent
from txconsul.errors import TxconsulError

__all__ = ["CannotExpose", "UnsafeServer", "run"]

#: The options that would bypass the checks, or leave the instance without an address, unless they have their defaults.
_REFUSED = (
    *("ssl_certfile", "ssl_keyfile", "ssl_keyfile_password", "ssl_ca_certs", "ssl_cert_reqs", "ssl_ciphers"),
    *("ssl_version", "ssl_context_factory", "uds", "fd"),
)
#: The seconds for which a connection takes requests if its handshake ends while the worker stops.
_LATE_SECONDS = 1.0
#: The module; the attribute C{uvicorn.main} is its command.
_main = import_module("uvicorn.main")
_CONFIG_PARAMETERS = inspect.signature(uvicorn.Config.__init__).parameters


class UnsafeServer(TxconsulError, ValueError):
    """With these options, or this release of uvicorn, the checks of the mesh would not work."""


def run(
    app: Any,
    *,
    service: str,
    address: str = "",
    id: str = "",
    tags: Sequence[str] = (),
    meta: Mapping[str, str] | None = None,
    expose_port: int = 0,
    expose: Sequence[str] = (),
    check: str = "",
    **options: Any,
) -> None:
    """
    Serve an application with mutual TLS and intentions, as C{uvicorn.run} does without them.

    The agent and the token are those of the environment. All workers are one instance.

    @param address: at which callers reach it; by default C{host}, or that of the node if it listens on all.
    @param id: by default the name, the address if there is one, and the port.
    @param expose_port: a port at C{host} for plain HTTP, where anybody may GET the paths in C{expose}.
    @param check: a path that is exposed too, and that the agent requests as a health check.
    @param options: for C{uvicorn.run}. C{proxy_headers} is off unless it is given.
    @raise UnsafeServer: an option would bypass the checks, or uvicorn's release does not fit.
    @raise CannotExpose: the exposed port is missing or in use, or a path is invalid.
    """
    if not service:
        raise ValueError("service must be the name of a service")
    _require("ssl_context_factory" in _CONFIG_PARAMETERS, "ssl_context_factory, which came with 0.47")
    _require("Config" in _main.run.__code__.co_names, "Config in its function run")
    _require(hasattr(getattr(_main, "Multiprocess", None), "terminate_all"), "Multiprocess.terminate_all")
    _check_options(options)
    instance = {"service": service, "address": address, "id": id, "tags": [*tags], "meta": dict(meta or {})}
    host, port = (options.get(name, _CONFIG_PARAMETERS[name].default) for name in ("host", "port"))
    with (
        open_exposure(host, expose_port, [*expose, check] if check else [*expose], mesh_port=port) as exposure,
        _replaced("Config", partial(_MeshConfig, {**instance, "expose_port": expose_port, "check": check}, exposure)),
        _replaced("Multiprocess", _keeping_registered(_main.Multiprocess, instance)),
    ):
        uvicorn.run(app, **{"proxy_headers": False, **options, "ssl_context_factory": _listener_of})


def run_command_line(arguments: Sequence[str], **instance: Any) -> None:
    """Run uvicorn's own command line with the arguments of L{run}. It ends with C{SystemExit}."""
    _require("run" in _main.main.callback.__code__.co_names, "the function run in its command")
    with _replaced("run", partial(_run_for_command, _main.run, instance)):
        _main.main.main([*arguments], "uvicorn", default_map={"proxy_headers": False})


def _run_for_command(original: Any, instance: Mapping[str, Any], app: Any, **options: Any) -> None:
    with _replaced("run", original):
        run(app, **instance, **options)


@contextmanager
def _replaced(name: str, value: object) -> Iterator[None]:
    original = getattr(_main, name)
    setattr(_main, name, value)
    try:
        yield
    finally:
        setattr(_main, name, original)


def _require(is_there: bool, what: str) -> None:
    if not is_there:
        raise UnsafeServer(f"uvicorn {uvicorn.__version__} cannot serve in the mesh: it lacks {what}")


def _check_options(options: Mapping[str, Any]) -> None:
    for name in _REFUSED:
        if name in options and options[name] != _CONFIG_PARAMETERS[name].default:
            raise UnsafeServer(f"--{name.replace('_', '-')} cannot be used: the mesh has its own TLS, at a TCP port")
    for name, own in (("http", HTTP_PROTOCOLS), ("ws", WS_PROTOCOLS)):
        if options.get(name, "auto") not in own:
            raise UnsafeServer(f"--{name} must be one of {', '.join(own)}: another class could skip the intentions")
    if options.get("port") == 0:
        raise UnsafeServer("--port cannot be 0: the instance is registered with its port")


def _listener_of(config: Any, default_factory: object) -> Any:
    """Return the TLS context of a worker. If uvicorn has not used our configuration, this stops it."""
    _require(isinstance(config, _MeshConfig), "a way to replace its configuration")
    return config.listener


class _MeshConfig(uvicorn.Config):
    """uvicorn sends this to each worker, which then loads it."""

    def __init__(self, instance: Mapping[str, Any], exposure: Exposure | None, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._instance, self._exposure = instance, exposure
        self.to_parent: socket.socket | None = None

    def load(self) -> None:
        """Load the application, and put the checks of the mesh before it."""
        # Only workers need these, and not the process that watches over them.
        from txconsul.client.web.exposed_server import ExposedServer
        from txconsul.client.web.guarded_app import GuardedApp, with_caller
        from txconsul.client.web.native_app import NativeService
        from txconsul.client.web.wsgi_bodies import with_terminated_input

        asks_for_http2 = getattr(self, "http2", False)
        speaks_http2 = hasattr(self, "http2") and self.http in ("auto", "zttp") and find_spec("zttp") is not None
        if speaks_http2:
            self.http, self.http2 = "zttp", True
        native = NativeService(
            self.host,
            self.port,
            self.to_parent,
            speaks_http2=speaks_http2,
            offers_http2=asks_for_http2,
            **self._instance,
        )
        self.listener = native.listener
        has_lifespan = self.lifespan != "off"
        self.lifespan = self.lifespan if has_lifespan else "on"  # the registration needs its events
        super().load()
        _check_protocols(self.http_protocol_class, self.ws_protocol_class)
        exposed_server = self._exposure and ExposedServer(self._app_without_caller(), self._exposure, self)
        if self.interface == "wsgi":
            adapter = _wsgi_adapter(self.loaded_app)
            adapter.app = with_caller(adapter.app)
            self.loaded_app = with_terminated_input(self.loaded_app, adapter)
        guarded = GuardedApp(self.loaded_app, self.listener, self.root_path, has_lifespan=has_lifespan)
        self.loaded_app = native.registered(guarded, is_lifespan_optional=self.lifespan == "auto")
        self.http_protocol_class = _verifying(self.http_protocol_class)
        if exposed_server:
            _check_protocols(import_from_string(HTTP_PROTOCOLS["h11"]), None)
            self.loaded_app = exposed_server.during_lifespan(self.loaded_app)

    def _app_without_caller(self) -> Any:
        """Return the application for the exposed port. It trusts no proxy's headers, and has its own WSGI threads."""
        if self.interface == "wsgi":
            adapter = _wsgi_adapter(self.loaded_app)
            return type(adapter)(adapter.app)
        return self.loaded_app.app if self.proxy_headers else self.loaded_app


def _keeping_registered(supervisor: Any, instance: Mapping[str, Any]) -> Any:
    """Return a subclass of the workers' supervisor that keeps the instance registered until it stops them all."""

    class _Parent(supervisor):  # type: ignore[misc]
        def run(self) -> None:
            client, config = BlockingClient(timeout=DEREGISTER_SECONDS, idle_max=0), self.config
            shared = NativeInstance(client._connection, host=config.host, port=config.port, **instance).registration
            registration = ParentRegistration(client, shared.id, shared._new_lock())
            receiver, config.to_parent = socket.socketpair()
            holding = threading.Thread(target=registration.hold, args=[receiver], daemon=True)
            with receiver, config.to_parent:
                holding.start()
                try:
                    super().run()
                finally:
                    tell_parent(config.to_parent, PARENT_STOPS)
                    holding.join()

        def keep_subprocess_alive(self) -> None:
            """Close our copy of each worker's pipe. Otherwise a ping to one that just ends waits for its timeout."""
            with suppress(AttributeError):
                for process in self.processes:
                    process.child_conn.close()
            with suppress(EOFError, ConnectionError):  # the next call replaces that worker
                super().keep_subprocess_alive()

        def terminate_all(self) -> None:
            tell_parent(self.config.to_parent, PARENT_STOPS)
            super().terminate_all()

    return _Parent


def _check_protocols(http: Any, websockets: Any) -> None:
    """Require that each protocol takes the application from the configuration, where the guarded one is."""
    _require("app_state" in inspect.signature(http.__init__).parameters, "app_state in its protocols")
    # A protocol for HTTP/2 only chooses between others of its module.
    classes = [one for one in vars(sys.modules[http.__module__]).values() if isinstance(one, type) and one is not http]
    http_protocols = [one for one in classes if issubclass(one, asyncio.Protocol)] or [http]
    for protocol in filter(None, [*http_protocols, websockets]):
        _require("loaded_app" in protocol.__init__.__code__.co_names, f"loaded_app in {protocol.__name__}")
    for protocol in http_protocols:
        _check_endings(protocol)


def _check_endings(protocol: Any) -> None:
    """Require the names by which a running response is found and ended."""
    cycle: Any = getattr(sys.modules[protocol.__module__], "RequestResponseCycle", None)
    _require(cycle is not None, f"RequestResponseCycle for {protocol.__name__}")
    needed = {"response_complete"}
    if "h2" in getattr(protocol, "alpn_protocols", ()):
        needed |= {"go_away", "handle_idle", "handle_rst_stream"}
        needed |= {"abort_stream", "stream", "disconnected", "message_event"}
    missing = needed - {*dir(protocol), *dir(cycle), *cycle.__static_attributes__}
    _require(not missing, f"{', '.join(sorted(missing))} in {protocol.__name__}")


def _wsgi_adapter(app: Any) -> Any:
    """Return the middleware of uvicorn or a2wsgi that calls a WSGI application."""
    while not type(app).__name__.endswith("WSGIMiddleware"):
        _require(hasattr(app, "app"), "a known adapter for WSGI")
        app = app.app
    return app


def _verifying(protocol: Any) -> Any:
    """Return a subclass of a protocol that gives each request the connection by which it has come."""
    from txconsul.client.web.guarded_app import CONNECTION_KEY
    from txconsul.client.web.mesh_connection import MeshConnection

    class _Verifying(protocol):  # type: ignore[misc]
        def __init__(self, config: _MeshConfig, server_state: Any, app_state: dict[str, Any], **more: Any) -> None:
            connection = MeshConnection()
            super().__init__(config, server_state, {**app_state, CONNECTION_KEY: connection}, **more)
            self._is_late, self._shut_down = config.listener.is_closed, connection.shut_down
            self._accept = lambda transport: config.listener.accept(
                connection, transport, len(server_state.connections)
            )

        def connection_made(self, transport: asyncio.Transport) -> None:
            self._accept(transport)
            super().connection_made(transport)
            if self._is_late():  # uvicorn ends only the connections that it knew at its stop, but waits for all
                asyncio.get_running_loop().call_later(_LATE_SECONDS, self._shut_down)

        def on_headers_complete(self) -> None:
            """Copy the headers, to whose list httptools also adds the trailers. Only that parser calls this."""
            self.scope["headers"] = [*self.scope["headers"]]
            super().on_headers_complete()

    return _Verifying
