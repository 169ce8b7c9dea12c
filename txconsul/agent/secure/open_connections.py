"""Closes the connections of removed agents, and those whose certificates are from a distrusted root."""

from __future__ import annotations

from collections.abc import Callable

from twisted.application.service import Service
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.secure.secured_agent import SecuredAgent
from txconsul.agent.secure.tls import SecuredTLS
from txconsul.agent.secure.trust import VerifiedPeer
from txconsul.metrics.jobs import NoJob
from txconsul.records.secure.cluster import CLOSE_SECONDS
from txconsul.system.scheduling.alarm import Alarm


class OpenConnections(Service):
    """
    Closes the incoming and outgoing connections whose other side is no longer trusted. It checks all connections
    whenever the trusted root certificates or the keys of removed agents change.

    A connection stays open if the other side's key belongs to an admitted agent that was not removed, whichever root
    has signed its certificate. The handshake has already proven the key, and the agent's requests should not fail.
    """

    jobs = NoJob("closing a connection cannot fail")
    _log = Logger("txconsul.agent")

    def __init__(
        self, secured: SecuredAgent, tls: SecuredTLS, clock: IReactorTime, is_recorded: Callable[[str], bool]
    ) -> None:
        """
        Make the service that closes connections which are no longer trusted.

        @param is_recorded: whether a key is that of an agent of this datacenter. Only servers know that.
        """
        self._secured, self._tls = secured, tls
        self._is_recorded = is_recorded
        self._alarm = Alarm(clock, self._close_refused)
        secured.trust.listen(self._on_change)

    def stopService(self) -> None:
        """
        Stop watching for open connections to agents that are no longer trusted. Such connections are not closed any
        more.
        """
        super().stopService()
        self._alarm.close()

    def _on_change(self) -> None:
        self._alarm.start(CLOSE_SECONDS)

    def _close_refused(self) -> None:
        refused = [transport for transport, peer in self._tls.open_connections() if not self._may_stay(peer)]
        for transport in refused:
            transport.abortConnection()
        if refused:
            self._log.info(
                "Closed connections of removed agents or distrusted roots: count={count}", count=len(refused)
            )

    def _may_stay(self, peer: VerifiedPeer) -> bool:
        trust, credentials = self._secured.trust, self._secured.credentials
        if peer.key in trust.removed_keys:
            return False
        if trust.has_root(peer.datacenter, peer.root):
            return True
        if not peer.is_server:
            return self._is_recorded(peer.key)
        authorities = (credentials.authority, *(other.authority for other in credentials.datacenters))
        return any(one.datacenter == peer.datacenter and peer.key in one.server_keys for one in authorities)
