"""Compares an agent with what its data directory has recorded, at its start and at each reload."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace
from twisted.logger import Logger

from txconsul.agent.protection.record import ProtectionFile
from txconsul.agent.protection.settings import initial_management_hash, protections, trusted_authorities
from txconsul.agent.protection.transports import given_transports, missing_transports
from txconsul.agent.server.last_seen import last_seen_file
from txconsul.agent.server.stores import Stores
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.protection_file import IN_GROUP
from txconsul.records.operator.client_problems import FORMER_SERVER, NEW_AUTHORITY, NEW_MANAGEMENT_TOKEN
from txconsul.remedies import data_files
from txconsul.remedies.data_directory import regain_raft_data
from txconsul.remedies.first_start import found_after_copy
from txconsul.system.paths import exists

if TYPE_CHECKING:
    from txconsul.agent.agent_warnings import AgentWarnings
    from txconsul.agent.pools.pools import Pools
    from txconsul.agent.reloadable import Change
    from txconsul.agent.secure.secured_agent import SecuredAgent
    from txconsul.agent.server.server import ServerService

_log = Logger("txconsul.agent")


class EarlierStarts:
    """
    What the data directory says of earlier starts. It is read before the parts of the agent are made.

    @ivar has_lost_raft_data: this is a server that has had Raft data, and has none now.
    """

    def __init__(self, configuration: AgentConfiguration, stores: Stores, secured: SecuredAgent | None) -> None:
        self.file, self.secured = ProtectionFile(configuration.data_dir, stores), secured
        had_data = _had_raft_data(configuration, secured) if self.file.is_new else bool(self.file.record.raft)
        self._is_empty_server = configuration.server and not (stores.log.last or stores.snapshots.list())
        self.has_lost_raft_data = had_data and self._is_empty_server

    def restrict(self, configuration: AgentConfiguration) -> AgentConfiguration:
        """Return the configuration without C{bootstrap}, if the server would found a second cluster with it."""
        record, path = self.file.record, self.file.path
        if not (configuration.bootstrap and self._is_empty_server):
            return configuration
        if record.raft == IN_GROUP:
            _log.warn(
                "bootstrap has no effect: this server has lost its Raft data, and waits for the others. {remedy}",
                remedy=regain_raft_data(path, is_secured=False),
            )
            if record.voters > 1:  # if all return without data, there is no cluster that could get a rival
                return replace(configuration, bootstrap=False, bootstrap_expect=record.voters)
        elif record.copied_from_group:
            _log.warn(
                "bootstrap has no effect: the data directory was copied from one of several servers, so this server"
                " waits for the others. {remedy}",
                remedy=found_after_copy(path),
            )
        else:
            return configuration
        return replace(configuration, bootstrap=False)


def _had_raft_data(configuration: AgentConfiguration, secured: SecuredAgent | None) -> bool:
    """Return whether other files show that a server has run here. Releases before 0.4.0 kept no record."""
    if secured is not None:
        return secured.server_copy is not None and secured.founding is None
    path = last_seen_file(configuration)
    return path is not None and exists(path)


class ProtectionComparison:
    """Warns of what is recorded and is off now, and records what is on. Deleting the file confirms the changes."""

    def __init__(
        self,
        earlier: EarlierStarts,
        configuration: AgentConfiguration,
        warnings: AgentWarnings,
        pools: Pools,
        server: ServerService | None,
    ) -> None:
        """Prepare the comparison, and on a server begin to follow its Raft group."""
        self._file, self._warnings = earlier.file, warnings
        self._configuration, self._secured, self._pools = configuration, earlier.secured, pools
        self._authorities = trusted_authorities(configuration)
        self._raft = None
        if server is not None:
            from txconsul.agent.protection.raft_data import RaftDataRecorder  # client agents do not load Raft

            self._raft = RaftDataRecorder(
                self._file,
                self._warnings,
                server.consensus,
                server.store,
                pools.lan,
                is_lost=earlier.has_lost_raft_data,
                is_secured=earlier.secured is not None,
            )
            pools.listen(self._raft.on_event)

    def prepare(self, configuration: AgentConfiguration) -> Change:
        """Prepare the comparison for a reload, which can change only C{tls}. This blocks."""
        is_confirmed, authorities = self._file.is_deleted(), trusted_authorities(configuration)

        def change() -> None:
            self._configuration = replace(self._configuration, tls=configuration.tls)
            self._authorities = authorities
            if is_confirmed:
                self._file.forget()
                if self._raft is not None:
                    self._raft.forget_loss()
            self.compare()

        return change

    def compare(self) -> None:
        """Start and end the warnings, and write the record if it has changed."""
        if self._secured is not None:  # it refuses weaker settings, and another role
            self._file.change(secured_key=self._secured.file.key)
        else:
            self._file.change(
                settings=self._compare_settings(),
                authorities=self._compare_authorities(),
                initial_management=self._compare_management_token(),
            )
            self._warn_if(
                bool(self._file.record.raft) and not self._configuration.server,
                FORMER_SERVER,
                "This agent was a server, and now runs as a client agent, which uses no Raft data. "
                + data_files.run_as_server_again(),
            )
        self._file.change(transports=self._compare_transports())
        if self._raft is not None:
            self._raft.update()

    # Each of these returns the value for the record. It keeps what the warning is about.

    def _compare_settings(self) -> tuple[str, ...]:
        pools = {"LAN": self._pools.lan, "WAN": self._pools.wan}
        encrypted = {name: pool.is_encrypted for name, pool in pools.items() if pool is not None}
        recorded = set(self._file.record.settings)
        for code, settings in protections(self._configuration, encrypted).items():
            lost = [name for name, is_on in settings.items() if name in recorded and not is_on]
            self._warn_if(
                bool(lost),
                code,
                f"This agent has less protection than before. It now runs without: {'; '.join(lost)}. "
                + data_files.put_back_protection(),
            )
            recorded.update(name for name, is_on in settings.items() if is_on)
        return tuple(sorted(recorded))

    def _compare_authorities(self) -> dict[str, tuple[str, ...]]:
        """A planned change adds the new CA before it removes the old one, and gives no warning."""
        before = self._file.record.authorities
        kept = {name: now for name, now in self._authorities.items() if {*now} & {*before.get(name, now)}}
        replaced = [name for name, now in self._authorities.items() if now and name not in kept]
        self._warn_if(
            bool(replaced),
            NEW_AUTHORITY,
            f"This agent trusts none of its earlier CAs in {', '.join(replaced)}, and accepts the certificates of other"
            f" ones. {data_files.put_back_authority()}",
        )
        return before | kept

    def _compare_management_token(self) -> str:
        before, now = self._file.record.initial_management, initial_management_hash(self._configuration)
        self._warn_if(
            bool(before and now and before != now),
            NEW_MANAGEMENT_TOKEN,
            "acl.tokens.initial_management is another token than before, and gets all permissions too. "
            + data_files.put_back_management_token(),
        )
        return before or now

    def _compare_transports(self) -> dict[str, str]:
        missing = missing_transports(self._configuration, self._file.record.transports)
        for link in sorted(missing.keys() - self._warnings.former_transports.keys()):
            _log.warn(
                "This agent had the transport {name} for the link {link}, and has none now. If that is meant, start it"
                " once with --transport {link}=direct",
                name=missing[link],
                link=link,
            )
        self._warnings.former_transports = missing
        return given_transports(self._configuration) | missing

    def _warn_if(self, condition: bool, code: str, text: str) -> None:
        if condition:
            self._warnings.add(code, f"{text} {data_files.confirm_change(self._file.path)}")
        else:
            self._warnings.remove(code)
