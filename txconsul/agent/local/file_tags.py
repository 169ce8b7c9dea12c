"""Remember the tags of services in configuration files, so that a start knows whether they were edited."""

from __future__ import annotations

from collections.abc import Container

from txconsul.agent.local.persistence import DefinitionFiles, PersistedTags
from txconsul.records.catalog.services import NodeService


class FileTags:
    """For each service with C{enable_tag_override}: the tags of its file that the catalog has got last."""

    def __init__(self, files: DefinitionFiles) -> None:
        self._files = files
        self._stored: dict[str, tuple[str, ...]] = {}

    def restore(self, defined: Container[str]) -> None:
        """Read the stored tags, and delete those of services that the configuration files no longer define."""
        for one in self._files.tags():
            self._stored.setdefault(one.id, one.tags)
            if one.id not in defined:
                self.remove(one.id)

    def are_edited(self, service: NodeService) -> bool:
        """Return whether other tags are stored for a service."""
        return service.id in self._stored and self._stored[service.id] != (service.tags or ())

    def put(self, service: NodeService) -> None:
        """Store the tags of a service, if they have changed."""
        if self._stored.get(service.id) != (tags := service.tags or ()):
            self._stored[service.id] = tags
            self._files.store_tags(PersistedTags(id=service.id, tags=tags))

    def remove(self, id: str) -> None:
        """Delete the tags of a service, if they are stored."""
        if self._stored.pop(id, None) is not None:
            self._files.forget_tags(id)
