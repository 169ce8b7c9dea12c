"""C{txconsul connect envoy}: run Envoy as a proxy of the service mesh."""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Mapping

from txconsul.cli.api_client import Client
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.commands.mesh.gateway_registration import (
    GATEWAY_FLAGS,
    GATEWAYS,
    THIS_HOST,
    gateway_address,
    gateway_id,
)
from txconsul.cli.commands.mesh.sidecar_registration import SIDECAR_FLAGS, proxy_id
from txconsul.cli.http_flags import HTTP_FLAGS
from txconsul.codec.apipath import api_path
from txconsul.language.go.flags import BOOL, INT, STRING, Flag
from txconsul.language.host_port import PORT_MAX, split_address
from txconsul.net.os_errors import system_error
from txconsul.xds.bootstrap import SocketAddress, bootstrap
from txconsul.xds.envoy_metrics import PAGES, READY, SINKS
from txconsul.xds.proxy_config import settings

#: The agent's ports for Envoy, without and with TLS, if the token may not read them.
_DEFAULT_PORTS = {"Plaintext": 8502, "TLS": 8503}
_KINDS = ("connect-proxy", *GATEWAYS.values())


@command(
    *SIDECAR_FLAGS,
    *GATEWAY_FLAGS,
    Flag("envoy-ready-bind-address", STRING, "`address` where any proxy answers /ready."),
    Flag("envoy-ready-bind-port", INT, "Port of the same."),
    Flag("envoy-binary", STRING, "Path of the program; by default envoy from the PATH."),
    Flag("admin-bind", STRING, "Address and port of Envoy's admin interface.", default="localhost:19000"),
    Flag(
        "grpc-addr",
        STRING,
        "`address` and port of the agent's gRPC interface, or unix:// and a path. The default comes from the agent. "
        "Also set by CONSUL_GRPC_ADDR.",
    ),
    Flag(
        "grpc-ca-file",
        STRING,
        "File with the certificate of the authority that signed the agent's. With it, Envoy connects to the agent with "
        "TLS. Also set by CONSUL_GRPC_CACERT.",
    ),
    Flag("bootstrap", BOOL, "Show the bootstrap configuration, and do not run Envoy."),
    Flag("ignore-envoy-compatibility", BOOL, "Without effect: the version of Envoy is not checked."),
    *HTTP_FLAGS,
)
def run(call: Call) -> int:
    """
    Usage: txconsul connect envoy [options] [-- ENVOY'S OWN OPTIONS]

      Runs Envoy as the proxy of a service, or as a gateway. Envoy gets its
      configuration from the agent, which needs "ports { grpc = 8502 }" in its own.
      The token needs service:write for the service.

          $ txconsul connect envoy -sidecar-for web

      Register a gateway and run it; or run one that is registered:

          $ txconsul connect envoy -gateway mesh -register -address 192.0.2.1:8443
          $ txconsul connect envoy -gateway mesh

      Set Envoy's log level; or only show its bootstrap configuration:

          $ txconsul connect envoy -sidecar-for web -- -l debug
          $ txconsul connect envoy -sidecar-for web -bootstrap
    """
    id = gateway_id(call, proxy_id(call))
    if not id:
        raise Failed("No proxy ID specified. One of -sidecar-for, -proxy-id and -gateway is required")
    admin = _parse_address("-admin-bind", call.flags["admin-bind"])
    authority = _read_ca(call)
    client = call.client()
    registration = client.call(
        "GET", api_path("/v1/agent/service", id), error_prefix=f"Error asking for the proxy {id}"
    ).fields()
    if registration.get("Kind") not in _KINDS:
        raise Failed(f"{id} is not the registration of a proxy, or of an ingress, mesh or terminating gateway")
    proxy = registration.get("Proxy") or {}
    config = settings(proxy.get("Config"))
    bootstrap_config = bootstrap(
        id,
        proxy.get("DestinationServiceName") or registration["Service"],
        registration.get("Datacenter", ""),
        call.settings().token,
        _grpc_address(call, client, with_tls=bool(authority)),
        admin,
        authority,
        _metric_addresses(call, config, registration["Kind"]),
        _strings(config.get("envoy_stats_tags")),
    )
    text = json.dumps(bootstrap_config, indent=2)
    if call.flags["bootstrap"]:
        call.print(text)
        return 0
    _exec_envoy(call, text)
    return 0


def _strings(value: object) -> list[str]:
    """The values of a setting that may be a single value or a list, as strings."""
    return [str(item) for item in (value if isinstance(value, list) else [value]) if item]


def _metric_addresses(call: Call, config: Mapping[str, object], kind: str) -> dict[str, SocketAddress]:
    """The addresses for metrics and readiness, by their settings in the registration. Flags replace one of them."""
    receivers = {}
    for name in filter(config.get, (*PAGES, *SINKS)):
        try:
            receivers[name] = _parse_address(name, _expand_address(call, str(config[name])))
        except Failed as error:  # one value in proxy-defaults must not keep all proxies from starting
            call.print_error(f"Warning: {error}. The setting is ignored")
    ready = gateway_address(call, "address") if kind == GATEWAYS["ingress"] else None
    if call.flags["envoy-ready-bind-address"]:
        ready = call.flags["envoy-ready-bind-address"], call.flags["envoy-ready-bind-port"]
    if ready is not None:
        receivers[READY] = _resolve(READY, ready[0] or THIS_HOST, ready[1])
    return receivers


def _expand_address(call: Call, address: str) -> str:
    """The address of a metrics receiver, which may be a variable of the environment, or have HOST_IP as its host."""
    if address.startswith("$") and not address.startswith("${"):
        address = call.environment.get(address[1:], "")
    return address.replace("${HOST_IP}", call.environment.get("HOST_IP", "")).removeprefix("udp://")


def _read_ca(call: Call) -> str:
    """The certificates by which Envoy verifies the agent; empty for a connection without TLS."""
    path = call.flags["grpc-ca-file"] or call.environment.get("CONSUL_GRPC_CACERT", "")
    if not path:
        return ""
    try:
        with open(path, encoding="utf-8") as file:
            pem = file.read()
    except (OSError, UnicodeDecodeError) as error:
        raise Failed(f"-grpc-ca-file {path}: {system_error(error) if isinstance(error, OSError) else error}") from None
    if "-----BEGIN CERTIFICATE-----" not in pem:
        raise Failed(f"-grpc-ca-file {path}: there is no certificate in this file")
    return pem


def _grpc_address(call: Call, client: Client, *, with_tls: bool) -> SocketAddress:
    """The address of the agent's gRPC interface."""
    address = call.flags["grpc-addr"] or call.environment.get("CONSUL_GRPC_ADDR", "")
    if address.startswith("https://") and not with_tls:
        raise Failed("-grpc-addr has https: this needs -grpc-ca-file, by which Envoy verifies the agent")
    if address:
        return _parse_address("-grpc-addr", address.removeprefix("http://").removeprefix("https://"))
    port = _grpc_port(client, "TLS" if with_tls else "Plaintext")
    settings = call.settings()
    host = "" if settings.unix else split_address(settings.address, port)[0]
    return _resolve("-http-addr", host or "localhost", port)


def _grpc_port(client: Client, kind: str) -> int:
    """
    The agent's gRPC port, or the default one if the token may not read it.

    @param kind: Plaintext or TLS.
    """
    error_prefix = "Error asking the agent where it listens for Envoys"
    response = client.call("GET", "/v1/agent/self", allowed=(200, 403), error_prefix=error_prefix)
    if response.status == 403:
        return _DEFAULT_PORTS[kind]
    ports = (response.fields().get("xDS") or {}).get("Ports") or {}
    port = int(ports.get(kind, -1))
    if port > 0:
        return port
    if kind == "TLS":
        raise Failed("The agent has no TLS for Envoys: its configuration needs ports.grpc_tls and tls.grpc.cert_file")
    if int(ports.get("TLS", -1)) > 0:
        raise Failed("The agent listens for Envoys only with TLS: this needs -grpc-ca-file")
    raise Failed("The agent does not listen for Envoys: its configuration needs ports.grpc")


def _parse_address(what: str, address: str) -> SocketAddress:
    """
    Parse and resolve an address; C{what} names its flag or setting in errors.

    @raise Failed: it is invalid, or cannot be resolved.
    """
    if address.startswith("unix://"):
        return SocketAddress(address.removeprefix("unix://"))
    with failing(what, ValueError):
        return _resolve(what, *split_address(address))


def _resolve(what: str, host: str, port: int) -> SocketAddress:
    """Look up a host's IP address, since Envoy needs one."""
    if not 0 <= port <= PORT_MAX:
        raise Failed(f"{what}: there is no port {port}")
    try:
        return SocketAddress(str(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0][4][0]), port)
    except (OSError, UnicodeError) as error:
        raise Failed(f"{what}: {host}: {error.args[-1]}") from None


def _exec_envoy(call: Call, text: str) -> None:
    """Replace this process with Envoy, which reads its configuration from a pipe, since that has a token."""
    program = call.flags["envoy-binary"] or "envoy"
    reading, writing = os.pipe()
    os.write(writing, text.encode())  # it fits into the pipe's buffer
    os.close(writing)
    os.set_inheritable(reading, True)
    try:
        os.execvpe(program, [program, "--config-path", f"/dev/fd/{reading}", *call.rest], dict(call.environment))
    except OSError as error:
        os.close(reading)
        raise Failed(f"Cannot run {program}: {system_error(error)}") from None
