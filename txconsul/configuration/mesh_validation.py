"""
Validates the settings of the mesh: the certificate authority, and the configuration entries of a new cluster.

Source: "Connect CA configuration" and "Configuration entries" of Consul's documentation.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from txconsul.connect.ca.ca_settings import PROVIDERS, settings_for
from txconsul.errors import TxconsulError
from txconsul.providers.ca_validation import validate_settings
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.system.process.plugin_loading import CA_PROVIDERS, describe_import_errors


def ca_problem(
    provider: str,
    settings: Mapping[str, object],
    primary: bool = True,
    plugins: Iterable[object] = (),
    *,
    is_server: bool = True,
) -> str:
    """
    The error in a certificate authority's settings, or an empty string.

    @param settings: with keys such as C{LeafCertTTL}.
    @param primary: whether this is the primary datacenter.
    @param plugins: those that the program gave to the agent.
    @param is_server: if not, the provider is never used: the agent accepts all of Consul's settings for Vault.
    """
    kind = CA_PROVIDERS.including(plugins)
    try:
        factory = kind.find(provider)
        if factory is not None and (is_server or provider != "vault" or factory in kind.given):
            validate_settings(factory, settings, primary)
        elif provider in PROVIDERS:  # only a server refuses it
            settings_for(provider, settings, primary)
        else:
            return (
                f"{provider} is not a valid CA provider; installed: {', '.join(kind.names())}{describe_import_errors()}"
            )
    except TxconsulError as error:
        return str(error)
    return ""


def parse_bootstrap_entry(raw: Mapping[str, object]) -> ConfigEntry:
    """
    Convert a block of C{config_entries.bootstrap} to a normalized configuration entry.

    @raise RequestRefused: it is invalid. Conflicts with other entries are found when it is applied.
    """
    entry = entry_from(raw).normalize()
    entry.validate()
    return entry
