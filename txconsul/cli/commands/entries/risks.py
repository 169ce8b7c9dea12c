"""Warns of config entries that allow more than users may expect."""

from __future__ import annotations

from txconsul.cli.command_call import Call
from txconsul.records.config_entry.base import ConfigEntry

_INSECURE = "services take traffic without mutual TLS, which anybody on the network can send"


def warn_of_risks(call: Call, written: list[ConfigEntry]) -> None:
    """Print the warnings for entries that were just written."""
    if any(getattr(entry, "mutual_tls_mode", "") == "permissive" for entry in written):
        call.print_error(f"WARNING: MutualTLSMode=permissive is insecure: {_INSECURE}.")
    if any(getattr(entry, "allow_enabling_permissive_mutual_tls", False) for entry in written):
        call.print_error(f"WARNING: AllowEnablingPermissiveMutualTLS=true allows insecure settings: {_INSECURE}.")
