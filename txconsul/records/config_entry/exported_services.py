"""
C{exported-services} entries: the services that other clusters may use.

Source: Consul's documentation of exported services; Consul's type ExportedServicesConfigEntry.
"""

from __future__ import annotations

from typing import Annotated, ClassVar

import msgspec
from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.records.base import HIDE_WIRE, OMIT_JSON, Record
from txconsul.records.config_entry.base import ConfigEntry


class ServiceConsumer(Record, frozen=True):
    """A peer that may use a service. The other fields are of the Enterprise edition."""

    partition: Annotated[str, OMIT_JSON] = ""
    peer_name: Annotated[str, OMIT_JSON] = msgspec.field(name="Peer", default="")
    sameness_group: Annotated[str, OMIT_JSON] = ""


class ExportedService(Record, frozen=True):
    """A service, or C{*} for all, and its consumers."""

    consumers: Annotated[tuple[ServiceConsumer, ...] | None, OMIT_JSON] = None
    name: str = ""
    namespace: Annotated[str, OMIT_JSON] = ""


class Consumers(Record, frozen=True):
    """The names of the consumers of one service."""

    peers: Annotated[tuple[str, ...] | None, OMIT_JSON] = None


class ResolvedExportedService(Record, frozen=True):
    """One service and its consumers; C{*} is expanded."""

    consumers: Consumers = Consumers()
    service: str = ""


class ExportedServicesConfigEntry(ConfigEntry, frozen=True):
    """All exported services of a partition. There is one entry, C{default}."""

    KIND: ClassVar[str] = "exported-services"

    kind: Annotated[str, HIDE_WIRE] = "exported-services"
    name: str = ""
    services: Annotated[tuple[ExportedService, ...] | None, OMIT_JSON] = None

    def normalize(self) -> ExportedServicesConfigEntry:
        """Return the entry as it is stored, without namespaces."""
        services = self.services and tuple([replace(service, namespace="") for service in self.services])
        return replace(self, kind=self.KIND, services=services)

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid; only the first problem is reported."""
        if self.name != "default":
            raise InvalidRequest('exported-services Name must be "default"')
        super().validate()
        for i, service in enumerate(self.services or ()):
            for j, consumer in enumerate(service.consumers or ()):
                if consumer.sameness_group:
                    raise InvalidRequest(
                        f"Services[{i}].Consumers[{j}]: sameness-groups are an enterprise-only feature"
                    )
        for at, service in enumerate(self.services or ()):
            if not service.name:
                raise InvalidRequest(f"Services[{at}]: service name cannot be empty")
            if not service.consumers:
                raise InvalidRequest(f"Services[{at}]: must have at least one consumer")
            for j, consumer in enumerate(service.consumers):
                problem = _consumer_problem(consumer)
                if problem:
                    raise InvalidRequest(f"Services[{at}].Consumers[{j}]: {problem}")


def _consumer_problem(consumer: ServiceConsumer) -> str:
    if consumer.peer_name and consumer.partition:
        return "must define at most one of Peer, Partition, or SamenessGroup"
    if consumer.partition == "*":
        return "exporting to all partitions (wildcard) is not supported"
    return "exporting to all peers (wildcard) is not supported" if consumer.peer_name == "*" else ""


class ImportedService(Record, frozen=True):
    """A service that a peer exports to this cluster."""

    service: str = ""
    source_peer: str = ""
