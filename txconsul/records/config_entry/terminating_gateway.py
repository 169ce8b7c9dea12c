"""
C{terminating-gateway} entries: how services in the mesh reach services outside.

Source: Consul's documentation of the C{terminating-gateway} configuration entry.
"""

from __future__ import annotations

from typing import Annotated, ClassVar

import msgspec

from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.base import NEWER, OMIT_JSON, Record
from txconsul.records.config_entry.base import ConfigEntry


class GatewayCredentialInjection(Record, frozen=True):
    """Of the Enterprise edition."""

    message_timeout: Annotated[str, OMIT_JSON] = ""
    uds_path: Annotated[str, OMIT_JSON] = msgspec.field(name="UDSPath", default="")


class GatewayServiceCredential(Record, frozen=True):
    """Of the Enterprise edition."""

    binding_id: Annotated[str, OMIT_JSON] = ""
    mode: Annotated[str, OMIT_JSON] = ""


class LinkedService(Record, frozen=True):
    """
    A service that the gateway represents.

    @ivar name: C{*} for all services without a proxy.
    @ivar ca_file: like C{cert_file} and C{key_file} on the gateway's machine: the files for TLS connections to the
        service.
    @ivar sni: the server name for these connections.
    """

    ca_file: Annotated[str, OMIT_JSON] = ""
    cert_file: Annotated[str, OMIT_JSON] = ""
    credential: Annotated[GatewayServiceCredential | None, NEWER] = None
    disable_auto_host_rewrite: Annotated[bool, OMIT_JSON] = False
    key_file: Annotated[str, OMIT_JSON] = ""
    name: Annotated[str, OMIT_JSON] = ""
    sni: Annotated[str, OMIT_JSON] = ""


class TerminatingGatewayConfigEntry(ConfigEntry, frozen=True):
    """The gateways with one name."""

    KIND: ClassVar[str] = "terminating-gateway"
    READ: ClassVar[str] = "service"

    credential_injection: Annotated[GatewayCredentialInjection | None, NEWER] = None
    kind: str = KIND
    name: str = ""
    services: tuple[LinkedService, ...] | None = None

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid."""
        super().validate()
        if self.credential_injection or any(service.credential for service in self.services or ()):
            raise InvalidRequest("CredentialInjection and Credential are a Consul Enterprise feature")
        seen = set()
        for service in self.services or ():
            if not service.name:
                raise InvalidRequest("Service name cannot be blank.")
            if service.name in seen:
                raise InvalidRequest(f"Service {quote(service.name)} was specified more than once within a namespace")
            seen.add(service.name)
            files = (service.ca_file, service.cert_file, service.key_file)
            if any(files[1:]) and not all(files):
                raise InvalidRequest(
                    f"Service {quote(service.name)} must have a CertFile, CAFile, and KeyFile specified"
                    " for TLS origination"
                )
