"""C{txconsul operator doctor}."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from textwrap import fill
from typing import Any

from txconsul.cli.api_client import ApiError, StatusError
from txconsul.cli.command_call import Call, Failed, command, failing
from txconsul.cli.http_flags import CLIENT_FLAGS, DATACENTER_FLAG
from txconsul.language.duration import SECOND, format_duration

#: The exit status if something is wrong.
TROUBLE = 2
_WIDTH = 80
#: Stands for a space at which a line must not break.
_JOINED = "\0"
_OLDER_AGENT = "jobs, failed clients, removed servers, and the details of Consul's servers: this agent is an older one"


@command(*CLIENT_FLAGS, DATACENTER_FLAG)
def run(call: Call) -> int:
    """
    Usage: txconsul operator doctor [options]

      Looks for the cause of trouble in a datacenter: a lost quorum, failed servers
      and clients, failing backups, peers and replication, slow or full disks, wrong
      clocks, blocked ports, expiring certificates, and missing permissions. It
      needs no leader. The token needs operator:read.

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
            _print_refusal(call, str(error))
            return TROUBLE
    datacenter = dict(call.settings().params).get("dc")
    if datacenter and "Datacenter" not in diagnosis:
        raise Failed("This agent runs an older txconsul, which examines only its own datacenter: omit -datacenter")
    findings: list[dict[str, Any]] = diagnosis.get("Findings") or []
    if not findings:
        reports = diagnosis.get("Examination", {}).get("Reports") or []
        call.print(paragraph("", f"Nothing is wrong. Examined: {_node_names(reports)}"))
        if any(report.get("Jobs") is None for report in reports):
            call.print("Some of them could be examined only in part, so problems may be missed.")
        _print_list(call, "Checked:", diagnosis.get("Checked") or [])
    for number, finding in enumerate(findings, 1):
        indent = " " * len(f"{number}. ")
        severity = "CRITICAL: " if finding.get("Severity") == "critical" else ""
        call.print(paragraph(f"{number}. ", f"{severity}{finding.get('Cause')}"))
        if since := finding.get("Since"):
            call.print(indent + _since(since, diagnosis["Time"]))
        call.print(paragraph(indent, str(finding.get("Action")), finding.get("Commands") or ()))
    if datacenter and any(finding.get("Commands") for finding in findings):
        call.print(paragraph("", f"Run these commands with an agent of {datacenter}."))
    _print_list(call, "Not checked:", diagnosis.get("NotChecked", [_OLDER_AGENT]) or [])
    return TROUBLE if findings else 0


def _since(since: str, now: str) -> str:
    """
    @param since, now: in UTC, and by the agents' clocks.

    >>> _since("2026-03-14T02:31:18Z", "2026-03-14T03:40:00.5Z")
    'Since 2026-03-14 02:31:18 UTC, for 1h8m42s.'
    """
    began, ended = (datetime.fromisoformat(time[:19]) for time in (since, now))
    seconds = max(0, int((ended - began).total_seconds()))
    return f"Since {began} UTC, for {format_duration(seconds * SECOND)}."


def _print_refusal(call: Call, error: str) -> None:
    if "ACL not found" in error:
        call.print(paragraph("1. ", f"The token of this command does not exist, or has expired: {error}"))
    else:
        call.print(paragraph("1. ", f"The token of this command lacks the permission operator:read: {error}"))
    call.print(paragraph("   ", "Use a token that has operator:read: -token, or CONSUL_HTTP_TOKEN."))


def _print_list(call: Call, heading: str, items: list[str]) -> None:
    if items:
        call.print(heading)
    for item in items:
        call.print(paragraph("- ", item))


def _node_names(reports: list[dict[str, object]]) -> str:
    return ", ".join(
        f"{report.get('Node')}{' (read replica)' if report.get('ReadReplica') else ''}" for report in reports
    )


def paragraph(prefix: str, text: str, commands: Iterable[str] = ()) -> str:
    """
    Wrap a string to a terminal's width, after a prefix. Addresses and commands are not broken. Names and errors come
    from other agents, so their control characters are replaced.
    """
    text = "".join([character if character.isprintable() else "?" for character in " ".join(text.split())])
    for one in commands:
        text = text.replace(one, one.replace(" ", _JOINED))
    indent = " " * len(prefix)
    return fill(
        text, _WIDTH, initial_indent=prefix, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    ).replace(_JOINED, " ")
