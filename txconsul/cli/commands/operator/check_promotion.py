"""C{txconsul operator datacenter check-promotion}."""

from __future__ import annotations

from typing import Any

from txconsul.cli.api_client import ApiError, StatusError
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command, failing
from txconsul.cli.commands.operator.doctor import TROUBLE, paragraph
from txconsul.cli.http_flags import CLIENT_FLAGS

_HEADINGS = {"blocker": "Fix first:", "loss": "Would be lost:", "note": "Notes:"}


@command(FORMAT_FLAG, *CLIENT_FLAGS, arguments=0)
def run(call: Call) -> int:
    """
    Usage: txconsul operator datacenter check-promotion [options]

      Shows what would be lost if the agent's datacenter became the primary, and
      lists the steps. It changes nothing, and works while the primary is gone.
      The token needs operator:read and acl:read.

      The exit status is 0 if the datacenter is ready, 2 if something must be
      fixed first or would be lost, and 1 if the check cannot be made.
    """
    as_json = call.wants_json()
    with failing("Error checking the promotion", ApiError):
        try:
            check = call.client().call("GET", "/v1/txconsul/promotion").fields()
        except StatusError as error:
            if error.status == 404:
                raise Failed("This agent is Consul's. Ask an agent of txconsul: -http-addr") from None
            raise
    if as_json:
        call.print_json(check)
    else:
        _print_check(call, check)
    return 0 if check.get("Ready") else TROUBLE


def _print_check(call: Call, check: dict[str, Any]) -> None:
    verdict = "is ready" if check.get("Ready") else "is not ready"
    names = check.get("Datacenter"), check.get("PrimaryDatacenter")
    call.print(paragraph("", f"{names[0]} {verdict} to replace {names[1]} as the primary datacenter."))
    for severity, heading in _HEADINGS.items():
        if texts := [one["Text"] for one in check.get("Findings") or () if one["Severity"] == severity]:
            call.print(f"\n{heading}")
        for text in texts:
            call.print(paragraph("- ", text))
    call.print("\nSteps:")
    for number, step in enumerate(check.get("Steps") or (), 1):
        call.print(paragraph(f"{number}. ", step, [f'primary_datacenter = "{names[0]}"']))
