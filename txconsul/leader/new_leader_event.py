"""
Sends a user event when a new leader is elected, and after a restore. The agents of the datacenter then soon compare
their services with the catalog. Consul's agents do that too, and no agent shows this event to applications.

Source: docs/internals/wire/gossip.md, section 7.
"""

from __future__ import annotations

from twisted.application.service import Service
from twisted.logger import Logger

from txconsul.door.server_context import ServerContext
from txconsul.errors import RequestRefused
from txconsul.metrics.jobs import NoJob
from txconsul.system.scheduling.alarm import Alarm

#: The name of the event; its payload is the leader's node name.
NEW_LEADER = "consul:new-leader"
#: Seconds from a restore to the event. The leader registers the missing nodes meanwhile, and the restored catalog can
#: be read before agents change it.
RESTORE_SECONDS = 3.0


class NewLeaderEvent(Service):
    """While leading: send the event once, as soon as the gossip pool is open."""

    jobs = NoJob("the event only makes agents do sooner what they do anyway")
    name = "new-leader-event"
    _log = Logger("txconsul.leader")

    def __init__(self, server: ServerContext) -> None:
        self._server = server
        self._starts = 0
        self._after_restore = Alarm(server.clock, self._send_when_open)

    def startService(self) -> None:
        """Leadership was gained."""
        super().startService()
        self._starts += 1
        self._send_when_open()

    def stopService(self) -> None:
        """Leadership was lost. The next leader sends an event anyway."""
        super().stopService()
        self._after_restore.cancel()

    def restored(self) -> None:
        """Send the event again soon, since the restored catalog lacks the services that are newer than the snapshot."""
        self._after_restore.start(RESTORE_SECONDS)

    def _send_when_open(self) -> None:
        if self._server.agent.pools is not None:
            self._server.agent.pools.when_open().addCallback(self._send, self._starts)

    def _send(self, _: object, starts: int) -> None:
        pools = self._server.agent.pools
        if pools is None or not self.running or starts != self._starts:
            return
        try:
            pools.lan.fire(NEW_LEADER, self._server.own_name.encode("utf-8", "surrogateescape"), coalesce=False)
        except RequestRefused as error:
            self._log.error("Cannot send the event about the new leader: {error}", error=error)
