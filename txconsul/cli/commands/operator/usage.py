"""C{txconsul operator usage}."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS
from txconsul.cli.tables import align
from txconsul.language.go.flags import BOOL, Flag

#: The counts of the API, by datacenter.
_Usage = Mapping[str, Mapping[str, Any]]


@command(
    Flag("billable", BOOL, "Count only services that are neither Consul's own nor proxies or gateways."),
    Flag("connect", BOOL, "Count only instances in the service mesh."),
    Flag("all-datacenters", BOOL, "Count in all datacenters."),
    FORMAT_FLAG,
    *CLIENT_FLAGS,
    *SERVER_FLAGS,
    arguments=0,
)
def instances(call: Call) -> None:
    """
    Usage: txconsul operator usage instances [options]

      Counts the services of a datacenter, their instances, and its nodes.

          $ txconsul operator usage instances
          $ txconsul operator usage instances -connect
    """
    billable, connect, everywhere = (call.flags[name] for name in ("billable", "connect", "all-datacenters"))
    if billable and connect:
        raise Failed("Cannot specify both -billable and -connect flags")
    client = call.client()
    params = {"global": ""} if everywhere else {}
    response = client.call(
        "GET", "/v1/operator/usage", params, error_prefix="Error fetching usage information"
    ).fields()
    usage: _Usage = dict(sorted((response.get("Usage") or {}).items()))
    if call.wants_json():
        call.print_json({"Usage": {name: _chosen(counts, billable, connect) for name, counts in usage.items()}})
        return
    if not connect:
        call.print(f"Billable Service Instances Total: {_total(usage, 'BillableServiceInstances')}")
        for name, counts in usage.items():
            call.print(f"{name} Billable Service Instances: {counts.get('BillableServiceInstances', 0)}")
        call.print("\nBillable Services")
        call.print(_align_lines(_billable_lines(usage, everywhere)) + b"\n")
        call.print("\nNodes")
        call.print(_align_lines(_node_lines(usage)) + b"\n\n")
    if not billable:
        call.print("Connect Services")
        call.print(_align_lines(_connect_lines(usage, everywhere)))


def _chosen(counts: Mapping[str, Any], billable: bool, connect: bool) -> dict[str, Any]:
    """Return a datacenter's counts: only those of the mesh for C{-connect}, and only the others for C{-billable}."""
    mesh = "ConnectServiceInstances"
    return {name: count for name, count in counts.items() if not (billable if name == mesh else connect)}


def _total(usage: _Usage, name: str) -> int:
    return sum(counts.get(name, 0) for counts in usage.values())


def _align_lines(lines: list[str]) -> bytes:
    return align("\n".join(lines).encode()).strip()


def _node_lines(usage: _Usage) -> list[str]:
    rows = [f"{name}\t{counts.get('Nodes', 0)}" for name, counts in usage.items()]
    return ["Datacenter\tCount\t\t", *rows, "\t", f"Total\t{_total(usage, 'Nodes')}"]


def _billable_lines(usage: _Usage, everywhere: bool) -> list[str]:
    rows = [
        (f"{name}\t" if everywhere else "")
        + f"{counts.get('Services', 0)}\t{counts.get('BillableServiceInstances', 0)}"
        for name, counts in usage.items()
    ]
    if not everywhere:
        return ["Services\tService instances", *rows]
    sums = f"Total\t{_total(usage, 'Services')}\t{_total(usage, 'BillableServiceInstances')}"
    return ["Datacenter\tServices\tService instances", *rows, "\t\t", sums]


def _connect_lines(usage: _Usage, everywhere: bool) -> list[str]:
    instance_counts = [
        (name, kind, count)
        for name, counts in usage.items()
        for kind, count in sorted((counts.get("ConnectServiceInstances") or {}).items())
    ]
    rows = [(f"{name}\t" if everywhere else "") + f"{kind}\t{count}" for name, kind, count in instance_counts]
    if not everywhere:
        return ["Type\tService instances", *rows]
    return [
        "Datacenter\tType\tService instances",
        *rows,
        "\t\t",
        f"Total\t\t{sum(count for _, _, count in instance_counts)}",
    ]
