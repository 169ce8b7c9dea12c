"""
Replaces the root of a datacenter's agents, and takes earlier roots out of the trust.

A rotation is one write. The earlier root signs the new one, so each agent accepts certificates of both at once.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace

from txconsul.api.methods.secure.errors import RotationRefused
from txconsul.connect.ca.agents_authority import fingerprint, with_new_root
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.connect.ca.root_lifetimes import LAST_CERTIFICATE_SECONDS, ROOTS_MAX, is_due_for_renewal
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.leader.secure.admission import agents_being_removed
from txconsul.leader.secure.stored_phases import CHECK_SECONDS, PhaseStep, StoredPhases
from txconsul.leader.secure.writer import SecureWriter
from txconsul.leader.waits import ObservedWaits
from txconsul.metrics.jobs import Job
from txconsul.records.secure.cluster import SecureCluster
from txconsul.records.secure.operator import AuthorityStatus, TrustedRoot
from txconsul.state.secure import CLUSTER_WATCH

#: A distrust waits so long for agents and datacenters to get the new root, and so much longer for each agent. Those
#: that are late fetch it after their first refused connection.
DISTRUST_SECONDS, SECONDS_PER_AGENT = 15.0, 0.02
#: Seconds between two checks of that.
POLL_SECONDS = 0.5
#: The most names in a log line.
_NAMES_MAX = 10


async def begin_distrust(writer: SecureWriter, cluster: SecureCluster, *, sends_links: bool = False) -> None:
    """
    Give this datacenter's agents a new root certificate, and record that all earlier roots will soon stop being
    trusted.

    All invitations are deleted, because they name an earlier root.

    @param cluster: the cluster's record, to which the new root is added. Any changes that the caller has made to it are
        stored too.
    @param sends_links: see L{txconsul.records.secure.cluster.PublicAuthority}.
    """
    await writer.delete_invitations()
    rotated = with_new_root(cluster, writer.now(), writer.entropy, sends_links=sends_links)
    await writer.put(replace(rotated, distrusts=True))


def unconfirmed_datacenters(cluster: SecureCluster) -> list[str]:
    """
    Return the names of the other datacenters that have not yet confirmed the latest change of this datacenter's
    certificate authority.

    Such a change is a new set of root certificates, or a removed server whose key must be refused.
    """
    version = cluster.authority.version
    return sorted(other.name for other in cluster.datacenters if other.confirmed < version)


class RootRotation(StoredPhases):
    """
    Replaces the agents' root certificate, on request or after half of its lifetime, and later stops trusting the
    earlier roots. It runs only at the leader.
    """

    name = "root-rotation"

    def __init__(self, writer: SecureWriter, outdated: Callable[[int], Iterable[str]]) -> None:
        """
        Prepare the leader's duty that rotates the agents' root certificate, and its background job.

        @param outdated: for a version of the authority, returns the names of the living agents that have not applied
            it.
        """
        job = Job("authority_rotation", writer.server.clock.seconds)
        super().__init__(writer, job, "Cannot change the roots of the agents' CA", CLUSTER_WATCH)
        self._outdated = outdated
        #: The root that is to be the only one, and since when this leader waits for that.
        self._waiting = "", 0.0
        self._waits = ObservedWaits(self._store, "agents-roots", self._clock.seconds, writer.now)

    def startService(self) -> None:
        """Go on with the waits of the earlier roots, as a new leader or after a restore."""
        self._waits.resume()
        super().startService()

    async def rotate(self, distrust: bool) -> AuthorityStatus:
        """
        Store a new root certificate for this datacenter's agents, and return the status of their certificate authority.
        With C{distrust}, the earlier roots stop being trusted within seconds.
        """
        await self._writer.exclusively(partial(self._rotate, distrust))
        return self.status()

    async def _rotate(self, distrust: bool = False) -> None:
        writer, cluster = self._writer, self._writer.cluster
        if distrust:
            await begin_distrust(writer, cluster)
        elif len(cluster.authority.roots) >= ROOTS_MAX:
            raise RotationRefused(
                f"{RotationRefused.text}: {ROOTS_MAX} roots are trusted already. Each leaves the trust 30 days after"
                " its rotation; with -distrust they all leave it now"
            )
        else:
            await writer.put(with_new_root(cluster, writer.now(), writer.entropy))
        self._log.info(
            "The agents' CA has a new root: fingerprint={root}",
            root=fingerprint(writer.cluster.authority.roots[-1]),
        )

    def status(self) -> AuthorityStatus:
        """
        Return the status of this datacenter's certificate authority: which root certificates its agents trust, and
        which changes are unfinished.

        The status names agents that are being removed, and other datacenters that have not confirmed the present roots.
        It also says whether earlier roots are about to stop being trusted.
        """
        state, cluster = self._writer.state, self._writer.cluster
        authority = cluster.authority
        if not self.running:  # a follower knows only the stored count
            self._waits.resume()
        self._waits.observe()
        trust_end_times = [self._writer.now() + self._seconds_left(root) for root in authority.roots[:-1]]
        trust_end_times.append(read_certificate(authority.roots[-1]).not_valid_after_utc.timestamp())
        roots = [
            TrustedRoot(
                fingerprint=fingerprint(root),
                active=root == authority.roots[-1],
                trusted_until=pack_time(int(end) * SECOND),
            )
            for root, end in zip(authority.roots, trust_end_times, strict=True)
        ]
        removing = {agent.name for agent in agents_being_removed(state)}
        if cluster.leaving in state.removed:
            removing.add(state.removed[cluster.leaving].name)
        return AuthorityStatus(
            datacenter=authority.datacenter,
            version=authority.version,
            roots=tuple(roots),
            removing=tuple(sorted(removing)),
            distrusting=cluster.distrusts,
            other_datacenters=tuple(sorted(other.name for other in cluster.datacenters)),
            unconfirmed_datacenters=tuple(unconfirmed_datacenters(cluster)),
        )

    def _next_step(self, cluster: SecureCluster) -> PhaseStep | float:
        authority, now = cluster.authority, self._writer.now()
        if cluster.distrusts:
            return self._distrust if self._is_overdue(cluster) or not self._late(cluster) else POLL_SECONDS
        *earlier, active = authority.roots
        if writes := self._waits.writes(map(fingerprint, earlier)):
            return partial(self._store_waits, writes)
        needed = (*(root for root in earlier if self._seconds_left(root) > 0), active)
        if needed != authority.roots:
            return partial(self._trust_only, needed)
        return self._rotate if is_due_for_renewal(authority, now) else CHECK_SECONDS

    def _seconds_left(self, root: str) -> float:
        """Return how much longer a replaced root is trusted: until its last certificate has ended."""
        return LAST_CERTIFICATE_SECONDS - self._waits.waited(fingerprint(root))

    def _is_overdue(self, cluster: SecureCluster) -> bool:
        root, now = cluster.authority.roots[-1], self._clock.seconds()
        if self._waiting[0] != root:
            self._waiting = root, now
        return now - self._waiting[1] >= DISTRUST_SECONDS + SECONDS_PER_AGENT * len(self._writer.state.agents)

    def _late(self, cluster: SecureCluster) -> list[str]:
        datacenters = [f"datacenter {name}" for name in unconfirmed_datacenters(cluster)]
        return [*datacenters, *self._outdated(cluster.authority.version)]

    async def _distrust(self) -> None:
        cluster = self._writer.cluster
        if late := self._late(cluster):
            self._log.warn(
                "The earlier roots are distrusted before these have confirmed the new one: count={count} {names}",
                count=len(late),
                names=", ".join(late[:_NAMES_MAX]),
            )
        await self._trust_only(cluster.authority.roots[-1:])

    async def _trust_only(self, roots: tuple[str, ...]) -> None:
        before = self._writer.cluster.authority
        keys = tuple(sorted(server.key for server in self._writer.state.servers.values()))
        await self._writer.change_cluster(authority=replace(before, roots=roots, server_keys=keys), distrusts=False)
        for root in before.roots:
            if root not in roots:
                self._log.info("A root of the agents is no longer trusted: fingerprint={root}", root=fingerprint(root))
