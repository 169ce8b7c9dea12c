"""What the doctor's report says about the settings that agents must share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.settings_comparison import SettingsComparison
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.features.doctor.reports.reporter import ReportRequest, ReportSection, Sign, servers_in
from txconsul.records.operator.doctor import AgentReport
from txconsul.records.operator.metadata_keys import REPLACED_KEY
from txconsul.serf.messages import MemberStatus
from txconsul.state.descent import promoted_without

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@dataclass
class SettingSection(ReportSection):
    """Lists the shared settings that this agent has, and those that it lacks."""

    configuration: AgentConfiguration
    server: ServerContext | None
    pools: Pools
    settings: SettingsComparison

    def state(self, request: ReportRequest) -> AgentReport:
        """Return both lists."""
        return AgentReport(shared_settings=self._shared_settings(), lacking_settings=self.settings.lacking())

    def signs(self) -> list[Sign]:
        """Return a sign for each setting that this agent has lacked for a while."""
        return [("setting", lack.key) for lack in self.settings.lacking() if not lack.is_recent]

    def _shared_settings(self) -> tuple[str, ...]:
        """Return this agent's shared settings, without a C{kv_replication} that a promotion's steps may remove."""
        sources = [block["source_datacenter"].lower() for block in self.configuration.kv_replication]
        is_outdated = all(map(self._is_lost_primary, sources))
        return tuple(key for key in self.settings.in_effect if key != "kv_replication" or not is_outdated)

    def _is_lost_primary(self, name: str) -> bool:
        """Return whether this datacenter has replaced that primary, and has copied no keys from it since."""
        if self.server is None:
            return False
        store = self.server.store
        if promoted_without(store, self.configuration.datacenter, name):
            return True
        # A leader without the kv_replication deletes what that relies on.
        replaced = store.tables.metadata.rows.get(REPLACED_KEY)
        if replaced is None or replaced.value != name or (wan := self.pools.wan) is None:
            return False
        return not any(one.status is MemberStatus.ALIVE for one in servers_in(wan.core.members, name))
