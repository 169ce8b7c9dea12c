"""C{txconsul troubleshoot upstreams} and C{txconsul troubleshoot proxy}. They ask only Envoy's admin interface."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from ipaddress import ip_address

from txconsul.cli.api_client import ApiError
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command, failing
from txconsul.cli.commands.troubleshoot.checks import STATISTICS, check_certificates, check_statistics, check_upstream
from txconsul.cli.commands.troubleshoot.envoy_config import EnvoyConfig, Message, address_ranges, route_names
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS, without_effect
from txconsul.language.go.flags import STRING, Flag
from txconsul.language.host_port import split_address
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.records.mesh.virtual_ip import virtual_number

_FLAGS = (
    FORMAT_FLAG,
    Flag(
        "envoy-admin-endpoint",
        STRING,
        "`address` and port of Envoy's admin interface, or unix:// and a path. Default localhost:19000, then "
        "[::1]:19000, or what ENVOY_ADMIN_ENDPOINT says.",
    ),
    *(
        without_effect(flag, "this command asks Envoy, not an agent")._replace(hidden=True)
        for flag in (*CLIENT_FLAGS, *SERVER_FLAGS)
    ),
)


def _admin_reader(call: Call, error_prefix: str) -> Callable[..., Message]:
    """Return a function that reads a page of the admin interface. No token is sent."""
    address = call.flags["envoy-admin-endpoint"] or call.environment.get("ENVOY_ADMIN_ENDPOINT")
    if address:
        return _reader_at(call, address, error_prefix)
    read_localhost, second = (_reader_at(call, default, error_prefix) for default in ("localhost:19000", "[::1]:19000"))

    def read(path: str, **params: str) -> Message:
        try:
            return read_localhost(path, **params)
        except ApiError as error:
            with suppress(ApiError):  # on some machines, localhost has no IPv6 address
                return second(path, **params)
            raise error from None

    return read


def _reader_at(call: Call, address: str, error_prefix: str) -> Callable[..., Message]:
    is_socket = address.startswith("unix://")
    if not is_socket:
        with failing("Invalid Envoy Admin endpoint", ValueError):
            split_address(address)
    client = call.connect(ClientSettings(address.removeprefix("unix://"), unix=is_socket))
    return lambda path, **params: client.call("GET", path, params, error_prefix=error_prefix).fields()


@command(*_FLAGS, repeats_errors=True, error_prefix="Failed to parse args: ")
def upstreams(call: Call) -> None:
    """
    Usage: txconsul troubleshoot upstreams [options]

      Lists the upstreams of a running Envoy: the IDs of explicit ones, and the
      addresses of those of a transparent proxy. "txconsul troubleshoot proxy"
      checks one of them.
    """
    config = EnvoyConfig(_admin_reader(call, "Error reading Envoy's configuration")("/config_dump"))
    ids = config.upstream_ids()
    transparent, rows = [], []
    for chain in config.transparent_chains():
        addresses = [address for address, _ in address_ranges(chain)]
        is_virtual = any(virtual_number(address) is not None for address in addresses)
        clusters = list(config.cluster_names([chain]))
        transparent.append({"IPs": addresses, "Virtual": is_virtual, "ClusterNames": clusters})
        rows.append((", ".join(addresses), str(is_virtual).lower(), ", ".join(clusters)))
    if call.wants_json():
        call.print_json({"Upstreams": ids, "UpstreamIPs": transparent})
        return
    call.print_lines(
        [
            f"==> Upstreams (explicit upstreams only) ({len(ids)})\n",
            *(f"  {id}" for id in ids),
            f"==> Upstream IPs (transparent proxy only) ({len(rows)})",
            *_table([("IPs ", "Virtual ", "Cluster Names"), *rows]),
            "  \nIf you cannot find the upstream address or cluster for a transparent proxy upstream:",
            "  -> Check that an intention allows this service to reach it.",
            "  -> Look up the name that the application uses, such as NAME.virtual.consul. Its address must be listed.",
        ]
    )


def _table(rows: Sequence[Sequence[str]]) -> list[str]:
    """Pad the cells to the widths of their columns, and separate them by tabs."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["\t".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows]


@command(
    Flag("upstream-envoy-id", STRING, "`ID` of an explicit upstream. Also set by UPSTREAM_ENVOY_ID."),
    Flag("upstream-ip", STRING, "`address` of an upstream of a transparent proxy. Also set by UPSTREAM_IP."),
    *_FLAGS,
    repeats_errors=True,
    error_prefix="Failed to parse args: ",
)
def proxy(call: Call) -> None:
    """
    Usage: txconsul troubleshoot proxy [options]

      Checks the certificates of a running Envoy, and the listener, route, clusters
      and endpoints of one upstream. "txconsul troubleshoot upstreams" lists them.
      The exit status is 0 also if a check fails.

          $ txconsul troubleshoot proxy -upstream-envoy-id db
          $ txconsul troubleshoot proxy -upstream-ip 240.0.0.1
    """
    name = call.flags["upstream-envoy-id"] or call.environment.get("UPSTREAM_ENVOY_ID", "")
    address = call.flags["upstream-ip"] or call.environment.get("UPSTREAM_IP", "")
    if not name and not address:
        raise Failed(
            "-upstream-envoy-id OR -upstream-ip is required.\n"
            "Please run `txconsul troubleshoot upstreams` to find the corresponding upstream."
        )
    with failing("-upstream-ip", ValueError):
        ip = ip_address(address) if address else None
    read = _admin_reader(call, "Error running the tests: cannot connect to Envoy")
    config = EnvoyConfig(read("/config_dump"))
    chains = config.chains(name) + (config.chains_for_address(ip) if ip else [])
    name = name or next(iter(route_names(chains)), address)
    results = [
        *check_certificates(read("/certs"), config, datetime.now(UTC)),
        *check_statistics(read("/stats", format="json", filter=STATISTICS)),
        *check_upstream(name, chains, config, read("/clusters", format="json")),
    ]
    if call.wants_json():
        call.print_json([{"Success": not one.advice, "Message": one.text, "Advice": one.advice} for one in results])
        return
    call.print("==> Validation")
    for result in results:
        call.print_lines([f" {'!' if result.advice else '✓'} {result.text}", *(f"  -> {one}" for one in result.advice)])
    if not any(result.advice for result in results):
        call.print("  If you are still experiencing issues, you can:")
        call.print("  -> Check that an intention allows the connection: txconsul intention check SERVICE UPSTREAM")
        call.print("  -> With a transparent proxy, check that the application connects to this address")
