"""
C{inline-certificate} and C{file-system-certificate} entries: the certificates of an API gateway's listeners.

L{txconsul.connect.ca.key_pair_validation} checks an inline certificate and its key.

Source: Consul's documentation of these configuration entries.
"""

from __future__ import annotations

from typing import ClassVar

from txconsul.records.config_entry.base import ConfigEntry


class InlineCertificateConfigEntry(ConfigEntry, frozen=True):
    """A certificate with its chain, and its key, as PEM."""

    KIND: ClassVar[str] = "inline-certificate"

    certificate: str = ""
    kind: str = KIND
    name: str = ""
    private_key: str = ""


class FileSystemCertificateConfigEntry(ConfigEntry, frozen=True):
    """The paths of a certificate and its key on the gateways' machines."""

    KIND: ClassVar[str] = "file-system-certificate"

    certificate: str = ""
    kind: str = KIND
    name: str = ""
    private_key: str = ""
