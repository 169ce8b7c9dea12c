"""Orders the entries of C{config write} with several files."""

from __future__ import annotations

from txconsul.cli.api_client import APIClient, ApiError
from txconsul.cli.command_call import Call, Failed, failing
from txconsul.cli.commands.apply.findings import Findings, ProblemKind
from txconsul.cli.commands.apply.kinds.config_entries import ENTRIES
from txconsul.cli.commands.apply.objects import ObjectID, SetChange, SetObject, SetScope
from txconsul.cli.commands.apply.report import show_findings
from txconsul.cli.commands.entries.file import load_entry
from txconsul.cli.objects.datacenter_client import find_datacenters
from txconsul.errors import TxconsulError
from txconsul.records.config_entry.base import ConfigEntry


def entries_in_order(call: Call, client: APIClient) -> list[ConfigEntry]:
    """
    Return the entries of the files that the arguments name, in an order that the servers accept.

    @raise Failed: a file is not valid, or there is no such order.
    """
    findings = Findings()
    loaded: dict[ObjectID, tuple[SetObject, ConfigEntry]] = {}
    for file in call.rest:
        try:
            entry = load_entry(file, call.stdin, call.print_error)
        except Failed as error:  # its message names the file
            findings.refuse(ProblemKind.INVALID, str(error))
            continue
        try:
            new = ENTRIES.from_record(entry, file)
            if (first := loaded.setdefault(new.id, (new, entry))[0]) is not new:
                raise Failed(f"the {new} is also in {first.file}")
        except TxconsulError as error:
            findings.refuse(ProblemKind.INVALID, f"{file}: {error}")
    show_findings(call, findings)
    with failing("Error reading the config entries", ApiError):
        cluster = find_datacenters(client)
        stored = {one.id: one for one in ENTRIES.list_stored(cluster, SetScope((), "", None))}
    changes = [SetChange(new, stored.get(id)) for id, (new, _) in loaded.items()]
    ordered = ENTRIES.order(cluster, changes, [*stored.values()], findings)
    show_findings(call, findings)
    return [loaded[change.target.id][1] for change in ordered]
