"""C{txconsul connect proxy}: run the service mesh's built-in proxy in this process."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.cli.arguments import ONLY_FLAGS
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.commands.mesh.own_agent import wants_dual_stack
from txconsul.cli.commands.mesh.sidecar_registration import SIDECAR_FLAGS, proxy_id
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_WRITE_FLAGS
from txconsul.connect.proxy_listeners import bound_hosts, loopback_host
from txconsul.errors import InvalidRequest
from txconsul.language.go.flags import BOOL, LIST, STRING, Flag
from txconsul.language.host_port import split_address
from txconsul.system.process.lazy_imports import resolve_lazy_imports

if TYPE_CHECKING:
    from txconsul.cli.proxy.settings import BuiltinProxySettings, Public


@command(
    *SIDECAR_FLAGS,
    Flag("service", STRING, "Name of the service, for a proxy without a registration."),
    Flag("upstream", LIST, "With -service: NAME:PORT or NAME:ADDRESS:PORT. May be repeated."),
    Flag("listen", STRING, "With -service: `address` and port for connections from the mesh."),
    Flag("service-addr", STRING, "With -listen: `address` and port of the program."),
    Flag("register", BOOL, "With -listen: register the proxy, so that other services find it."),
    Flag("register-id", STRING, "With -register: suffix of the registration's ID, if the service has several proxies."),
    Flag("log-level", STRING, "How much to log: trace, debug, info, warn or error.", default="info"),
    Flag("log-json", BOOL, "Write the log as JSON."),
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
    arguments=ONLY_FLAGS,
)
def run(call: Call) -> int:
    """
    Usage: txconsul connect proxy [options]

      Runs a proxy that connects a program to the service mesh, until an interrupt.
      It accepts mutual TLS from services that the intentions allow. Connections to
      an upstream's port go to an instance of that service. The token needs
      service:write for the service.

      Run the sidecar proxy that is registered for a service:

          $ txconsul connect proxy -sidecar-for web

      Run a proxy without a registration, for tests. It stands for "web", with the
      upstream "db" at port 8181, and forwards port 8443 to the program's port 8080:

          $ txconsul connect proxy -service web -upstream db:8181 \\
              -listen :8443 -service-addr 127.0.0.1:8080 -register
    """
    from txconsul.agent.logs.formatting import LEVELS

    if call.flags["log-level"].lower() not in LEVELS:
        raise Failed(f"Invalid log level: {call.flags['log-level']}. Valid log levels are {', '.join(LEVELS)}")
    id, settings = proxy_id(call), None
    if not id:
        with failing("", InvalidRequest):
            settings = _settings_of_flags(call)
    if call.flags["register"] and (settings is None or settings.public is None):
        raise Failed("-register may only be specified with -service and -listen")
    if id:
        call.warn_ignored("for a registered proxy", "service", "upstream", "listen", "service-addr")
    elif not call.flags["listen"]:
        call.warn_ignored("without -listen", "service-addr")
    if not call.flags["register"]:
        call.warn_ignored("without -register", "register-id")
    call.warn_ignored(
        "for the proxy itself, which belongs to its agent. Only upstreams are looked up there", "datacenter"
    )
    call.client()  # reports a wrong address of the agent before the proxy starts
    _run_proxy(call, id, settings)
    return 0


def _settings_of_flags(call: Call) -> BuiltinProxySettings:
    """
    The proxy's settings from the flags.

    @raise InvalidRequest: they are incomplete.
    """
    from txconsul.cli.proxy.settings import BuiltinProxySettings, read_upstream

    if not call.flags["service"]:
        raise InvalidRequest("One of -sidecar-for, -proxy-id and -service says what the proxy is to do")
    default_host = loopback_host(wants_dual_stack(call))
    upstreams = tuple(
        [
            replace(upstream, address=host)
            for upstream in (read_upstream(text, default_host) for text in call.flags["upstream"])
            for host in bound_hosts(upstream.address)
        ]
    )
    return BuiltinProxySettings(call.flags["service"], _public_listener(call), upstreams)


def _public_listener(call: Call) -> Public | None:
    from txconsul.cli.proxy.settings import Public

    listen, service_address = call.flags["listen"], call.flags["service-addr"]
    if not listen:
        return None
    if not service_address:
        raise InvalidRequest("-service-addr must be specified with -listen so the proxy knows the service's address")
    try:
        address, port = split_address(listen)
        return Public(address, port, split_address(service_address))
    except ValueError as error:
        raise InvalidRequest(str(error)) from None


def _run_proxy(call: Call, id: str, settings: BuiltinProxySettings | None) -> None:
    import time
    from random import Random

    from txconsul.agent.logs.formatting import start_logging
    from txconsul.cli.proxy.local_agent import ProxyAgent
    from txconsul.cli.proxy.proxy import BuiltinProxy
    from txconsul.cli.proxy.registration import SelfRegistration
    from txconsul.net.direct import DirectNetwork
    from txconsul.system.process.own_process import handle_signals, monotonic, raise_file_limit
    from txconsul.system.reactor_types import global_reactor

    reactor = global_reactor()
    monotonic(reactor)
    start_logging(call.flags["log-level"], call.flags["log-json"], None)
    agent = ProxyAgent(DirectNetwork(reactor), call.settings())
    proxy = BuiltinProxy(agent, Random(), time.time, settings=settings, id=id, files=raise_file_limit())
    if call.flags["register"] and settings is not None and settings.public is not None:
        SelfRegistration(agent, settings.service, settings.public, call.flags["register-id"]).setServiceParent(proxy)
    reactor.callWhenRunning(proxy.startService)
    reactor.callWhenRunning(handle_signals, reactor, lambda: None)
    reactor.addSystemEventTrigger("before", "shutdown", proxy.stopService)
    resolve_lazy_imports()
    reactor.run()
