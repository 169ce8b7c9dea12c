"""A secured server takes its credentials from its state, and keeps a copy of the authority in its file."""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace
from twisted.logger import Logger

from txconsul.agent.secure.secured_agent import SecuredAgent
from txconsul.door.server_context import ServerContext
from txconsul.errors import DiskFailed, DiskFull
from txconsul.leader.secure.tokens import secret_of
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import NoJob
from txconsul.records.secure.cluster import ServerCopy
from txconsul.state.secure import CLUSTER_WATCH, REMOVED_WATCH, SERVERS_WATCH, secure_state
from txconsul.system.scheduling.timers import in_background

#: Seconds between two checks while the server catches up.
_CATCH_UP_SECONDS = 0.5


class StateCopy(StateWatcher):
    """
    Copies the certificate authority, the admitted servers and the removed agents' keys from a server's Raft state to
    its file C{secure/agent.json}, whenever they change.
    """

    jobs = NoJob("the renewal of the credentials repeats a failed write, and reports it")
    _log = Logger("txconsul.agent")

    def __init__(self, server: ServerContext, secured: SecuredAgent) -> None:
        """
        Prepare to copy the state of C{server} to the file of C{secured}. Nothing is copied before the service starts.
        """
        super().__init__(server.store, server.clock)
        self._server = server
        self._secured = secured
        self._copied: ServerCopy | None = None

    def _check(self) -> None:
        self._watch_keys(CLUSTER_WATCH, SERVERS_WATCH, REMOVED_WATCH)
        state, secured = secure_state(self._store), self._secured
        copy, stored = state.server_copy(), secured.server_copy
        is_current = self._server.status.caught_up
        removed = {*state.removed, *(() if is_current or stored is None else stored.removed_keys)}
        secured.trust.refuse(removed)
        copy = copy and replace(copy, removed_keys=tuple(sorted(removed)))
        if not is_current:
            self._check_in(_CATCH_UP_SECONDS)
            # While the log is applied again, the records of one version may be older than the stored ones.
            if copy and stored and copy.cluster.authority.version <= stored.cluster.authority.version:
                return
        if copy is not None and copy != self._copied:
            self._copied = copy
            in_background(self._copy(copy), self._log, "Copying the CA to the agent's file failed")

    async def _copy(self, copy: ServerCopy) -> None:
        own = secure_state(self._store).agent_with_key(self._secured.file.key)
        tokens = () if own is None else (secret_of(self._store, one) for one in (own.token_accessor, own.dns_accessor))
        with suppress(DiskFull, DiskFailed):
            await self._secured.copy_state(copy, *tokens)
