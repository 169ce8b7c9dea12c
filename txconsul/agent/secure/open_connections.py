"""Closes the connections of removed agents, and those whose certificates are from a distrusted root."""

from __future__ import annotations

from collections.abc import Callable

from twisted.application.service import Service
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.secure.secured_agent import SecuredAgent
from txconsul.agent.secure.tls import SecuredTLS
from txconsul.agent.secure.trust import VerifiedPeer
from txconsul.driver import Alarm
from txconsul.metrics.jobs import NoJob
from txconsul.records.secure.cluster import CLOSE_SECONDS


class OpenConnections(Service):
    """
    Checks all incoming and outgoing connections after each change of the trusted roots or removed keys, and closes the
    connections that are no longer trusted.

    A handshake has proven the other side's key. So a connection with the key of a recorded agent stays open whichever
    root has signed its certificate, and its requests do not fail.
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
        """Stop closing untrusted connections, and cancel a scheduled check."""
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
