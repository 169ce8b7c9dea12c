"""Records that a server has Raft data, and warns if it starts without it."""

from __future__ import annotations

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.protection.record import ProtectionFile
from txconsul.agent.server.datacenter_members import servers_in
from txconsul.configuration.protection_file import ALONE, IN_GROUP
from txconsul.gossip.pool import GossipPool
from txconsul.raft.runner import Consensus, Observer
from txconsul.records.operator.client_problems import LOST_RAFT_DATA
from txconsul.records.raft.log import Suffrage
from txconsul.remedies.data_directory import refill_new_cluster, regain_raft_data
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, MemberEvent
from txconsul.serf.server_members import server_of
from txconsul.state.origin import stored_origin
from txconsul.state.store import Store


class RaftDataRecorder(Observer):
    """The warning ends when a leader has sent the data again. After a founding, a restore ends it."""

    def __init__(
        self,
        file: ProtectionFile,
        warnings: AgentWarnings,
        consensus: Consensus,
        store: Store,
        lan: GossipPool,
        *,
        is_lost: bool,
        is_secured: bool,
    ) -> None:
        """
        Begin to observe the server's Raft.

        @param is_lost: the server has had data, and starts without it.
        """
        self._file = file
        self._warnings = warnings
        self._consensus = consensus
        self._store = store
        self._lan = lan
        self._is_lost = is_lost
        self._is_secured = is_secured
        consensus.observe(self)

    def leader_changed(self, leader: str, address: str) -> None:
        self.update()

    def configuration_changed(self) -> None:
        self.update()

    def state_replaced(self) -> None:
        """A new group's ID is the origin of its data, so another origin shows a restore."""
        if self._file.record.founded_anew and self._consensus.group_id not in ("", stored_origin(self._store)):
            self._file.change(founded_anew=False)
            self.forget_loss()

    def caught_up(self) -> None:
        self.update()
        self.forget_loss()

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """Notice that another server has joined or left the LAN pool. A leader is about to change the group."""
        if pool is self._lan and isinstance(event, MemberEvent) and server_of(event.member) is not None:
            self.update()

    def forget_loss(self) -> None:
        """End the warning, unless the record says that the server has founded a new cluster."""
        self._is_lost = False
        self.update()

    def update(self) -> None:
        """Record the present group, and start or end the warning."""
        file, servers = self._file, self._consensus.configuration.servers
        if servers:
            others = [one for one in servers_in(self._lan) if one.status is not MemberStatus.LEFT]
            has_others = len(servers) > 1 or any(one.name != self._lan.name for one in others)
            file.change(
                raft=IN_GROUP if has_others else ALONE,
                voters=sum(server.suffrage == Suffrage.VOTER for server in servers),
                founded_anew=file.record.founded_anew or (self._is_lost and self._consensus.has_bootstrapped),
            )
        if file.record.founded_anew:
            text = "This server has lost its Raft data, and has founded a new, empty cluster."
            self._warnings.add(LOST_RAFT_DATA, f"{text} {refill_new_cluster(file.path)}")
        elif self._is_lost:
            remedy = regain_raft_data(file.path, is_secured=self._is_secured)
            self._warnings.add(LOST_RAFT_DATA, f"This server has lost its Raft data. {remedy}")
        else:
            self._warnings.remove(LOST_RAFT_DATA)
