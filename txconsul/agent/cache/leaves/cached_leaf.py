"""What an agent knows about one leaf certificate, and the gauges that show it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall

from txconsul.agent.cache.leaves.leaf_requests import Subject
from txconsul.basics.sized_cache import Held
from txconsul.connect.ca.leaf_renewal import Leaf
from txconsul.door.read_responses import ReadResponse
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.metrics.metrics import Gauge
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert
from txconsul.system.scheduling.core_driver import Driver


class CachedLeaf:
    """
    One cached leaf certificate, and the queries that wait for it.

    @ivar issued: the certificate with its private key; None before it is issued.
    @ivar waiting: blocking queries, with their minimum index and timeout.
    @ivar changed: the callbacks of permanent users, for each change.
    @ivar signer: the ID of the key that has signed it.
    @ivar replaced_index: that of the certificate before. It may be higher, after a restore or in another cluster.
    @ivar is_loaded: it is from the data directory.
    @ivar was_stored: it has been in the data directory.
    @ivar is_refused: the token had no permission for the last renewal.
    @ivar was_read: a client has asked for it since the last refusal.
    @ivar is_postponed: its renewal is due, and waits until a client asks for it.
    @ivar failure: why the last renewal failed, as a label of metrics; empty if it did not.
    @ivar rate_limited: how many renewals in a row the CA's rate limit has refused.
    """

    def __init__(self, life: Leaf, held: Held) -> None:
        self.held = held
        self.life = life
        self.driver: Driver
        self.issued: IssuedCert | None = None
        self.signer = ""
        self.is_loaded = self.was_stored = self.is_refused = self.was_read = self.is_postponed = False
        self.failure, self.rate_limited = "", 0
        self.replaced_index = 0
        self.issued_at = 0.0
        self.used_at = 0.0
        self.waiting: dict[Deferred[ReadResponse[IssuedCert]], tuple[int, IDelayedCall]] = {}
        self.changed: Callable[[IssuedCert, IndexedCARoots], object] | None = None

    @property
    def idle(self) -> bool:
        """Whether it has no blocking query and no permanent user."""
        return not self.waiting and self.changed is None

    @property
    def is_abandoned(self) -> bool:
        """Whether its renewal was refused and nobody has wanted it since, as after the end of a job."""
        return self.is_refused and self.idle and not self.was_read


def leaf_gauges(leaves: Mapping[Subject, CachedLeaf], datacenter: str, now: float) -> Iterator[Gauge]:
    """
    Yield the expiry and the failed renewals of each service's certificate that expires first.

    @param now: in seconds since 1970.
    """
    earliest_by_service: dict[tuple[str, str], tuple[int, CachedLeaf]] = {}
    for subject, leaf in leaves.items():
        if leaf.issued is not None and not leaf.is_abandoned:
            key = subject.service, "mesh-gateway" if subject.is_mesh_gateway else ""
            end = unpack_time(leaf.issued.valid_before)
            if key not in earliest_by_service or end < earliest_by_service[key][0]:
                earliest_by_service[key] = end, leaf
    for (service, kind), (end, leaf) in earliest_by_service.items():
        labels = (("datacenter", datacenter), ("service", service), ("kind", kind))
        yield Gauge("leaf-certs.cert_expiry", int(end / SECOND - now), labels)
        reason = ("reason", leaf.failure)
        yield Gauge("leaf-certs.cert_renewal_failure", int(bool(leaf.failure)), (*labels, reason))
        yield Gauge("leaf-certs.consecutive_rate_limit_errors", leaf.rate_limited, labels)
