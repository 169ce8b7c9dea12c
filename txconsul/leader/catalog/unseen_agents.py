"""
Remembers the agents that should be in the gossip pool, and that the leader has not seen there.

After a start or a restore, these are the nodes of the catalog with a gossip check. The leader deregisters them after a
minute, like agents that have left. So a secured cluster first notes the difference in the agent's record, which also
has that note from the admission until the agent joins. Other clusters have no records: only this leader remembers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.door.secure_parts import SecureAccess
from txconsul.errors import TxconsulError
from txconsul.records.catalog.services import SERVERS_SERVICE
from txconsul.records.secure.cluster import AgentRecord
from txconsul.state.secure import secure_state
from txconsul.state.store import Store

#: Seconds after which an agent without a record is no longer missed. Gossip forgets a failed one after the same time.
MISSED_SECONDS = 72 * 3600.0


class UnseenAgents:
    """See L{txconsul.door.server_parts.UnseenAccess}. Only a leader knows them."""

    def __init__(self, store: Store, now_utc: Callable[[], float], writer: Callable[[], SecureAccess | None]) -> None:
        """
        Begin without unseen agents.

        @param writer: returns None unless the cluster is secured.
        """
        self._store = store
        self._now_utc = now_utc
        self._writer = writer
        self._began = 0.0
        #: The names of the nodes that were unseen at that time and still are, by their lower case.
        self._names: dict[str, str] = {}
        #: Those of them that this leader has deregistered.
        self._deregistered: set[str] = set()

    def begin(self, names: Iterable[str]) -> None:
        """Begin anew with the nodes of the catalog that have no member."""
        self._began = self._now_utc()
        self._names = {name.lower(): name for name in names}
        self._deregistered = set()

    def since(self, name: str) -> float:
        """Return the time of day since which an agent is missed; 0 if it is not."""
        key, tables = name.lower(), self._store.tables
        is_registered = key in self._names and key in tables.nodes.rows
        if self._writer() is not None:
            agent = secure_state(self._store).agent(key)
            return 0.0 if agent is None else agent.unseen_since or (self._began if is_registered else 0.0)
        if key in self._deregistered:
            return self._began if self._now_utc() < self._began + MISSED_SECONDS else 0.0
        # The Raft group says which servers should be there. Those of a restored snapshot should not.
        return self._began if is_registered and (key, SERVERS_SERVICE) not in tables.services.rows else 0.0

    def candidates(self) -> list[str]:
        """Return the names for which L{since} may have a time."""
        recorded = {} if self._writer() is None else secure_state(self._store).unseen
        return [*(self._names | {key: agent.name for key, agent in recorded.items()}).values()]

    def keep(self, name: str) -> Deferred[None] | None:
        """Keep missing an agent whose node is about to be deregistered."""
        if since := self.since(name):
            self._deregistered.add(name.lower())
        return self._record(name, since)

    def dismiss(self, name: str) -> None:
        """Stop missing an agent. If its record cannot be written, the leader's next check of the members does that."""
        self._names.pop(name.lower(), None)
        self._deregistered.discard(name.lower())
        if (writing := self._record(name, 0.0)) is not None:
            writing.addErrback(lambda reason: reason.trap(TxconsulError))

    def _record(self, name: str, since: float) -> Deferred[None] | None:
        writer = self._writer()
        agent = None if writer is None else secure_state(self._store).agent(name)
        if writer is None or agent is None or self._noted(agent, since) == agent:
            return None
        return writer.exclusively(partial(self._write, writer, agent.key, since))

    async def _write(self, writer: SecureAccess, key: str, since: float) -> None:
        agent = secure_state(self._store).agent_with_key(key)
        if agent is not None and (noted := self._noted(agent, since)) != agent:
            await writer.put(noted)

    def _noted(self, agent: AgentRecord, since: float) -> AgentRecord:
        """Return the record of an agent that is missed since this time. One that has a node is no longer gone."""
        has_node = agent.name.lower() in self._store.tables.nodes.rows
        return replace(agent, unseen_since=since, gone_since=0.0 if has_node else agent.gone_since)
