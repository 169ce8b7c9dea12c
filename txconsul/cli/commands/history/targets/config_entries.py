"""Config entries as the targets of C{undo}."""

from __future__ import annotations

from txconsul.cli.commands.history.targets.base import UndoTarget
from txconsul.records.codec.apipath import api_path
from txconsul.records.history import Content


class EntryTarget(UndoTarget):
    """A config entry. It is written by check-and-set."""

    @property
    def path(self) -> str:
        return api_path("/v1/config", self.kind, self.id)

    def validate(self, wanted: Content | None) -> None:
        params = {"delete": ""} if wanted is None else {}
        self.datacenter.request("POST", "/v1/txconsul/config/validate", wanted or self.stored, (200,), **params).read()

    def write(self, wanted: Content | None) -> bool:
        method, path = ("DELETE", self.path) if wanted is None else ("PUT", "/v1/config")
        return self.datacenter.request(method, path, wanted, cas=str(self.modify_index)).json() is not False
