"""
Validates the settings of the mesh: the certificate authority, and the configuration entries of a new cluster.

Source: "Connect CA configuration" and "Configuration entries" of Consul's documentation.
"""

from __future__ import annotations

from collections.abc import Mapping

from txconsul.codec.config_entry import entry_from
from txconsul.connect.ca_settings import PROVIDERS, BadSettings, settings_for
from txconsul.records.config_entry.base import ConfigEntry


def ca_problem(provider: str, settings: Mapping[str, object], primary: bool = True) -> str:
    """
    The error in a certificate authority's settings, or an empty string.

    @param settings: with keys such as C{LeafCertTTL}.
    @param primary: whether this is the primary datacenter.
    """
    if provider not in PROVIDERS:
        return f"{provider} is not a valid CA provider"
    try:
        settings_for(provider, settings, primary)
    except BadSettings as error:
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
