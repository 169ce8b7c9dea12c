"""C{txconsul troubleshoot ports}: which TCP ports of a host accept connections."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command, failing
from txconsul.language.go.flags import STRING, Flag
from txconsul.language.host_port import PORT_MAX, split_address
from txconsul.language.ip_addresses import parse_ip

#: Seconds to wait for a connection.
_DIAL_SECONDS = 5.0
#: Connections that are tried at the same time.
_DIALS_MAX = 16


@command(
    FORMAT_FLAG,
    Flag("host", STRING, "`name` or address of the host. Default: the host in CONSUL_HTTP_ADDR."),
    Flag("ports", STRING, "`ports`, separated by commas.", default="8300,8301,8302,8500,8501,8502,8503,8600"),
    repeats_errors=True,
    error_prefix="Failed to parse args: ",
)
def run(call: Call) -> None:
    """
    Usage: txconsul troubleshoot ports [options]

      Shows which TCP ports of a host accept connections; by default those of a
      server. UDP is not checked. The exit status is 0 also if a port is closed.

          $ txconsul troubleshoot ports -host 192.0.2.1 -ports 8300,8301
    """
    with failing("Invalid host", ValueError):
        host = _host_of(call.flags["host"] or call.environment.get("CONSUL_HTTP_ADDR", ""))
    if not host:
        raise Failed("-host is required. or set environment variable CONSUL_HTTP_ADDR")
    ports = [_parse_port(text.strip()) for text in call.flags["ports"].split(",")]
    as_json = call.wants_json()
    try:
        with ThreadPoolExecutor(_DIALS_MAX) as threads:
            results = zip(ports, threads.map(partial(_is_open, host), ports), strict=True)
            if as_json:
                call.print_json([{"Host": host, "Port": port, "Open": is_open} for port, is_open in results])
                return
            for port, is_open in results:
                state = "open" if is_open else "closed, unreachable, or the connection timed out"
                call.print(f"TCP: Port {port} on {host} is {state}.")
    except socket.gaierror, UnicodeError:
        raise Failed(f"Cannot look up {host}: no such host") from None


def _host_of(address: str) -> str:
    """
    >>> [_host_of(address) for address in ("https://db.example:8501/", "[::1]:8500", "::1")]
    ['db.example', '::1', '::1']
    """
    if address.startswith("unix://"):
        raise ValueError("a Unix socket has no ports")
    address = address.rpartition("://")[2].partition("/")[0]
    return str(parse_ip(address) or split_address(address, 0)[0])


def _parse_port(text: str) -> int:
    if not (text.isdecimal() and 0 < int(text) <= PORT_MAX):
        raise Failed(f"-ports: {text!r} is not a port from 1 to {PORT_MAX}")
    return int(text)


def _is_open(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), _DIAL_SECONDS).close()
    except socket.gaierror:
        raise
    except OSError:
        return False
    return True
