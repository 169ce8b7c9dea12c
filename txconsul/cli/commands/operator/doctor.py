"""C{txconsul operator doctor}."""

from __future__ import annotations

from textwrap import fill

from txconsul.cli.api_client import ApiError, StatusError
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.http_flags import CLIENT_FLAGS

#: The exit status if something is wrong.
TROUBLE = 2
_WIDTH = 80


@command(*CLIENT_FLAGS)
def run(call: Call) -> int:
    """
    Usage: txconsul operator doctor [options]

      Looks for the cause of trouble in the agent's datacenter: slow or full disks,
      a lost quorum, wrong clocks, blocked ports, expiring certificates, and
      missing permissions. The token needs operator:read.

      The exit status is 0 if nothing is wrong, 2 if something is, and 1 if the
      agent cannot be asked.
    """
    call.limit_arguments(0)
    with failing("Error examining the datacenter", ApiError):
        try:
            diagnosis = call.client().call("GET", "/v1/txconsul/diagnosis").fields()
        except StatusError as error:
            if error.status == 404:
                raise Failed(
                    "This agent is Consul's, or an older txconsul. Ask an agent of txconsul: -http-addr"
                ) from None
            if error.status != 403:
                raise
            call.print(_paragraph("1. ", f"The token of this command lacks the permission operator:read: {error}"))
            call.print(_paragraph("   ", "Use a token with it: -token, or CONSUL_HTTP_TOKEN."))
            return TROUBLE
    findings: list[dict[str, object]] = diagnosis.get("Findings") or []
    reports = diagnosis.get("Examination", {}).get("Reports") or []
    if not findings:
        call.print(_paragraph("", f"Nothing is wrong. Examined: {_node_names(reports)}"))
    for number, finding in enumerate(findings, 1):
        call.print(_paragraph(f"{number}. ", str(finding.get("Cause"))))
        call.print(_paragraph(" " * len(f"{number}. "), str(finding.get("Action"))))
    if partial := [report for report in reports if report.get("Partial")]:
        text = "Not examined: disk, clock, certificate files, connections and permissions of"
        call.print(
            _paragraph("", f"{text} {_node_names(partial)}. Only servers of txconsul report them, not those of Consul.")
        )
    return TROUBLE if findings else 0


def _node_names(reports: list[dict[str, object]]) -> str:
    return ", ".join(
        f"{report.get('Node')}{' (read replica)' if report.get('ReadReplica') else ''}" for report in reports
    )


def _paragraph(prefix: str, text: str) -> str:
    """Wrap a string to a terminal's width, after a prefix. Addresses and commands are not broken."""
    indent = " " * len(prefix)
    return fill(
        text, _WIDTH, initial_indent=prefix, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )
