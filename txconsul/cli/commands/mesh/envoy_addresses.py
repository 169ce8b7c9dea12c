"""The addresses and certificates for C{connect envoy}: the agent's gRPC port, and the listeners for metrics."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping

from txconsul.cli.command_call import Call, Failed, failing, failing_on_os_error
from txconsul.cli.commands.mesh.envoy_environment import envoy_environment
from txconsul.cli.commands.mesh.own_agent import OwnAgent, wants_dual_stack
from txconsul.features.envoy.resources.bootstrap.admin_pages import PAGES
from txconsul.features.envoy.resources.bootstrap.metrics import SINKS
from txconsul.features.envoy.resources.bootstrap.options import Prometheus, SocketAddress
from txconsul.language.go.flags import INT, STRING, Flag
from txconsul.language.host_port import PORT_MAX, split_address
from txconsul.language.ip_addresses import LOOPBACK_IPV6
from txconsul.language.pem import certificate_blocks
from txconsul.system.files import read_whole

#: The agent's ports for Envoy, without and with TLS, if the token may not read them.
_DEFAULT_PORTS = {"Plaintext": 8502, "TLS": 8503}

GRPC_FLAGS = (
    Flag(
        "grpc-addr",
        STRING,
        "`address` and port of the agent's gRPC interface, with http:// or https:// before it, or unix:// and a path. "
        "The default comes from the agent. Also set by CONSUL_GRPC_ADDR.",
    ),
    Flag(
        "grpc-ca-file",
        STRING,
        "File with the certificate of the CA that signed the agent's. With it, Envoy connects to the agent with "
        "TLS. For https://, the default is -ca-file. Also set by CONSUL_GRPC_CACERT.",
    ),
    Flag("grpc-ca-path", STRING, "Folder of such files. Also set by CONSUL_GRPC_CAPATH."),
)
PROMETHEUS_FLAGS = (
    Flag("prometheus-scrape-path", STRING, "`path` of the metrics at envoy_prometheus_bind_addr.", default="/metrics"),
    Flag(
        "prometheus-backend-port",
        INT,
        "`port` of a local program that serves these metrics instead of Envoy, at /stats/prometheus.",
    ),
    Flag("prometheus-cert-file", STRING, "Certificate for serving these metrics with TLS."),
    Flag("prometheus-key-file", STRING, "Private key of that certificate."),
    Flag("prometheus-ca-file", STRING, "Authority for the certificates of readers. They need not show one."),
    Flag("prometheus-ca-path", STRING, "Folder of such files."),
)


def warn(call: Call, text: str) -> None:
    """Name a problem that does not keep Envoy from starting."""
    call.print_error(f"Warning: {text}")


# ---- the agent ----


def agent_connection(call: Call, agent: OwnAgent) -> tuple[SocketAddress, str]:
    """Return the agent's gRPC address, and the CA certificates that verify the agent (empty without TLS)."""
    flags, environment = call.flags, call.environment
    address = flags["grpc-addr"] or environment.get("CONSUL_GRPC_ADDR", "")
    ca_certificates = _read_authority(
        "-grpc-ca",
        flags["grpc-ca-file"] or environment.get("CONSUL_GRPC_CACERT", ""),
        flags["grpc-ca-path"] or environment.get("CONSUL_GRPC_CAPATH", ""),
    )
    if not address:
        return _ask_agent(call, agent, ca_certificates)
    scheme, _, rest = address.rpartition("://")
    if scheme.lower() == "https":
        ca_certificates = ca_certificates or _http_authority(call, "-grpc-addr has https")
    elif scheme.lower() == "http" and ca_certificates:
        warn(call, "-grpc-addr has http, so Envoy connects without TLS. The CA for gRPC is ignored")
        ca_certificates = ""
    return parse_address("-grpc-addr", rest if scheme.lower() in ("http", "https") else address), ca_certificates


def _ask_agent(call: Call, agent: OwnAgent, authority: str) -> tuple[SocketAddress, str]:
    """Ask the agent for its gRPC address, and return it with the CA certificates. Use default ports if refused."""
    ports = _DEFAULT_PORTS if agent.description is None else (agent.description.get("xDS") or {}).get("Ports") or {}
    plain_port, tls_port = int(ports.get("Plaintext", -1)), int(ports.get("TLS", -1))
    if authority and tls_port <= 0:
        raise Failed("The agent has no TLS for Envoys: its configuration needs ports.grpc_tls and tls.grpc.cert_file")
    if plain_port <= 0:
        if tls_port <= 0:
            raise Failed("The agent does not listen for Envoys: its configuration needs ports.grpc")
        authority = authority or _http_authority(call, "The agent listens for Envoys only with TLS")
    settings = call.settings()
    host = "" if settings.unix else split_address(settings.address, 0)[0]
    if host in ("", "localhost"):
        addresses = agent.setting("GRPCTLSAddrs" if authority else "GRPCAddrs")
        if all("[" in address for address in addresses) if addresses else wants_dual_stack(call):
            host = LOOPBACK_IPV6
    return resolve("-http-addr", host or "localhost", tls_port if authority else plain_port), authority


def _http_authority(call: Call, reason: str) -> str:
    """The certificates for HTTPS, which serve for gRPC if that has none. @param reason: why they are needed."""
    settings = call.settings()
    if not settings.ca_file and not settings.ca_path:
        raise Failed(f"{reason}: this needs -grpc-ca-file, by which Envoy verifies the agent")
    return _read_authority("-ca", settings.ca_file, settings.ca_path)


def _read_authority(flag: str, file: str, folder: str) -> str:
    """The certificates of C{FLAG-file}, or else of all files below C{FLAG-path}; empty without either."""
    if not file and not folder:
        return ""
    what = f"{flag}-file {file}" if file else f"{flag}-path {folder}"
    paths = [file] if file else sorted(os.path.join(top, name) for top, _, names in os.walk(folder) for name in names)
    certificates = []
    for path in paths:
        with failing_on_os_error(what), open(path, "rb") as opened:
            certificates += certificate_blocks(read_whole(opened))  # the file may also have keys
    if not certificates:
        raise Failed(f"{what}: there is no certificate in this {'file' if file else 'folder'}")
    return b"".join(certificates).decode()


# ---- metrics ----


def prometheus_options(call: Call) -> Prometheus:
    """Read the flags C{-prometheus-...}."""
    cert, key, ca_file, ca_path = (
        call.flags[f"prometheus-{name}"] for name in ("cert-file", "key-file", "ca-file", "ca-path")
    )
    if any((cert, key, ca_file, ca_path)) and not (cert and key and (ca_file or ca_path)):
        raise Failed(
            "Must provide a CA (-prometheus-ca-file or -prometheus-ca-path) as well as -prometheus-cert-file and "
            "-prometheus-key-file to enable TLS for prometheus metrics"
        )
    path, port = call.flags["prometheus-scrape-path"], call.flags["prometheus-backend-port"]
    if not path.startswith("/"):
        raise Failed("-prometheus-scrape-path must start with /")
    if not 0 <= port <= PORT_MAX:
        raise Failed(f"-prometheus-backend-port: there is no port {port}")
    # As in Consul, Envoy reads the files, perhaps in another container. It cannot read a folder.
    return Prometheus(path, port, cert, key, ca_file, ca_path, _read_authority("-prometheus-ca", "", ca_path))


def metric_addresses(call: Call, config: Mapping[str, object]) -> dict[str, SocketAddress]:
    """The addresses for metrics and readiness, by their settings in the registration."""
    addresses = {}
    for name in filter(config.get, (*PAGES, *SINKS)):
        try:
            addresses[name] = parse_address(name, _expand_address(call, str(config[name])))
        except Failed as error:  # one value in proxy-defaults must not keep all proxies from starting
            warn(call, f"{error}. The setting is ignored")
    return addresses


def _expand_address(call: Call, address: str) -> str:
    """The address of a metrics receiver, which may be a variable of the environment, or have HOST_IP as its host."""
    if address.startswith("$") and not address.startswith("${"):
        address = envoy_environment(call).get(address[1:], "")
    return address.replace("${HOST_IP}", call.environment.get("HOST_IP", "")).removeprefix("udp://")


def parse_address(what: str, address: str) -> SocketAddress:
    """
    Parse and resolve an address; C{what} names its flag or setting in errors.

    @raise Failed: it is invalid, or cannot be resolved.
    """
    if address.startswith("unix://"):
        return SocketAddress(address.removeprefix("unix://"))
    with failing(what, ValueError):
        return resolve(what, *split_address(address))


def resolve(what: str, host: str, port: int) -> SocketAddress:
    """Look up a host's IP address, since Envoy needs one. IPv4 comes first, as agents listen there by default."""
    if not 0 <= port <= PORT_MAX:
        raise Failed(f"{what}: there is no port {port}")
    try:
        results = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        raise Failed(f"{what}: {host}: {error.args[-1]}") from None
    return SocketAddress(str(min(results, key=lambda result: result[0] != socket.AF_INET)[4][0]), port)
