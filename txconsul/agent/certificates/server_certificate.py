"""A server's own certificate from the mesh's certificate authority."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred

from txconsul.connect.ca.spiffe import ServerID, trust_domain
from txconsul.connect.peering_token import server_name
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.net.tls.certificates import ANONYMOUS, Identity, pair
from txconsul.state.db.watches import table
from txconsul.state.schema.names import ROOTS
from txconsul.system.scheduling.flat_lock import FlatLock

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: Seconds after which the certificate is renewed: leaf certificates are valid for at least an hour. Its age is checked
#: more often, since the time of day can be set.
RENEW_SECONDS, CHECK_SECONDS = 1200.0, 60.0


class ServerCertificate:
    """
    @param now_utc: the time of day, in seconds since 1970.
    @ivar identity: the certificate and its key; empty before the first L{renew}.
    @ivar name: the DNS name in it.
    """

    def __init__(self, server: ServerContext, now_utc: Callable[[], float]) -> None:
        self.identity = ANONYMOUS
        self.name = ""
        self._server = server
        self._now_utc = now_utc
        self._root_id = ""
        self._signed_at = 0.0

    async def renew(self) -> bool:
        """
        Get a new certificate if this one is old or the root has changed.

        @return: whether a new certificate was issued.
        """
        tables, datacenter, now = self._server.store.tables, self._server.status.datacenter, self._now_utc()
        settings = tables.ca_config.rows.get("")
        root_id = next((root.id for root in tables.ca_roots.rows.values() if root.active), "")
        if settings is None or not root_id or (root_id == self._root_id and 0 <= now - self._signed_at < RENEW_SECONDS):
            return False
        domain = trust_domain(settings.cluster_id)
        self.name = server_name(datacenter, domain)
        certificate, key = await self._server.authority.vouch(ServerID(domain, datacenter), self.name)
        self.identity = pair(certificate.encode(), key.encode())
        self._root_id, self._signed_at = root_id, now
        return True


class ServerCertificateRenewal(StateWatcher):
    """
    Keeps a L{ServerCertificate} valid.

    @param renewed: gets each new one.
    """

    def __init__(
        self, server: ServerContext, now_utc: Callable[[], float], renewed: Callable[[Identity], object]
    ) -> None:
        super().__init__(server.store, server.clock)
        self._certificate = ServerCertificate(server, now_utc)
        self._renewed = renewed
        self._renewing = FlatLock()
        self._job = Job("server_certificate", server.clock.seconds)
        self.jobs = [self._job]

    def _check(self) -> None:
        self._watch_keys(table(ROOTS))
        self._check_in(CHECK_SECONDS)
        renewal = self._job.track(self._renewing.run(lambda: Deferred.fromCoroutine(self._renew())))
        renewal.addErrback(self._try_again, "Cannot get a certificate from the mesh's CA yet")

    async def _renew(self) -> None:
        if await self._certificate.renew():
            self._renewed(self._certificate.identity)
