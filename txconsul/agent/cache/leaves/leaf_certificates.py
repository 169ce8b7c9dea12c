"""
Cache the leaf certificates of mesh services, and the agent's own. They are requested when a client needs one, and
renewed while they are in use.

Certificates expire by the wall clock, while timers use a monotonic clock. The wall clock may be set, and the machine
may be suspended. So both clocks are compared before a certificate is returned, and at intervals.

Private keys are created here. Only clients of this agent get them. A client agent stores those of its own services, and
uses them after a restart; see L{StoredLeaves}.

L{txconsul.connect.ca.leaf_renewal} determines the time of renewal.

Source: Consul's documentation of C{/v1/agent/connect/ca/leaf}.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container, Iterator
from functools import partial
from math import inf

from msgspec.structs import replace
from twisted.application.service import Service
from twisted.internet.defer import Deferred, fail
from twisted.internet.task import LoopingCall, deferLater
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.agent.cache.leaves.cached_leaf import CachedLeaf, leaf_gauges
from txconsul.agent.cache.leaves.leaf_requests import SigningContext, Subject, key_and_request
from txconsul.agent.cache.leaves.stored_leaves import StoredLeaves
from txconsul.agent.cache.leaves.trusted_keys import TrustedKeys, roots_digest
from txconsul.api.methods.mesh import ca
from txconsul.basics.backoff import Backoff
from txconsul.basics.sized_cache import Budget, SizedCache
from txconsul.basics.steps import Steps
from txconsul.connect.ca.certificate_parsing import authority_key_id, read_certificate, uris_of
from txconsul.connect.ca.leaf_renewal import URGENT_SHARE, Leaf, RequestLeaf
from txconsul.door.blocking_query import FIRST_VALUE_SECONDS
from txconsul.door.method_registry import call_method
from txconsul.door.read_responses import CacheStatus, ReadResponse
from txconsul.errors import Cancelled, PermissionDenied, RequestRefused, TxconsulError, Unavailable, error_text
from txconsul.interfaces import ICaller
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.metrics.jobs import Job
from txconsul.metrics.metrics import Gauge, Metrics
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.certificate_requests import CASignRequest, IndexedCARoots, IssuedCert
from txconsul.records.query import Context, QueryOptions
from txconsul.system.scheduling.core_driver import Driver
from txconsul.system.scheduling.flat_lock import FlatSemaphore
from txconsul.system.scheduling.query_loop import follow
from txconsul.system.scheduling.timers import cancel

#: A service's certificate is renewed for this long after its last use.
UNUSED_SECONDS_MAX = 72 * 3600.0
#: A failed renewal is reported if the certificate was requested within so many seconds.
IN_USE_SECONDS = 120.0
#: Maximum number of certificates: more than an agent has services. Beyond it, the least recently used is dropped;
#: first those that were never issued.
CACHED_MAX = 4096
#: Bytes of a certificate with its key and its timers. They count for the budget, which never evicts them.
LEAF_BYTES = 6000
#: Certificates that are requested at the same time. The default rate limit of the CA lets this many wait.
REQUESTS_MAX = 16
#: The pause after a failed query for the CA's roots.
ROOTS_RETRY = Backoff(5.0, 5.0)
#: Maximum duration of one blocking query for the roots, in seconds.
ROOTS_SECONDS = 600
#: Seconds between two comparisons of the clocks, and the smallest difference that counts.
CLOCK_CHECK_SECONDS, CLOCK_SET_SECONDS = 30.0, 1.0
#: Seconds after the start for which stored certificates wait for the roots, which may be those of another cluster.
FIRST_ROOTS_SECONDS = 0.5
#: After a change of the CA's key, a query waits so many seconds for a new certificate before it gets the old one.
REPLACEMENT_SECONDS = 2.0
_MISS = CacheStatus(False, 0.0)


class LeafCertificates(Service):
    """
    All leaf certificates of an agent. The first of them starts the query for the CA's roots.

    @ivar rotated_at: when the roots last changed, or a certificate was replaced by one that another key has signed.
    """

    _log = Logger("txconsul.agent")

    def __init__(
        self,
        datacenter: str,
        cache: ICaller,
        signing_context: SigningContext,
        *,
        wait: float,
        job: Job | None = None,
        budget: Budget | None = None,
        stored: StoredLeaves | None = None,
        metrics: Metrics | None = None,
    ) -> None:
        """
        @param cache: handles the queries.
        @param wait: the default duration of blocking queries, in seconds.
        @param job: gets the results of renewals, if these are not the certificates of services.
        @param metrics: gets the expiry and the renewals of the certificates.
        """
        metrics = metrics or Metrics()
        metrics.gauges(self._gauges)
        self._renewed = metrics.counter("leaf-certs.renewal_success")
        self._not_renewed = metrics.counter("leaf-certs.renewal_failed")
        self._rate_limited = metrics.counter("leaf-certs.renewal_failed_rate_limited")
        self._datacenter = datacenter
        self._cache = cache
        self._signing_context = signing_context
        self._clock = signing_context.clock
        self._wait = wait
        self._cached: dict[Subject, CachedLeaf] = {}
        self._sizes: SizedCache[Subject, None] = SizedCache("certificates", budget or Budget())
        self._requesting = FlatSemaphore(REQUESTS_MAX, signing_context.clock)
        #: The hashes of the last subjects whose requests were skipped.
        self._skipped: deque[int] = deque(maxlen=CACHED_MAX)
        self._roots = IndexedCARoots()
        self._is_stopped = False
        self._watching: Deferred[None] | None = None
        self._offset = self._clock_offset()
        self._clock_check = LoopingCall(self._check_clock)
        self._clock_check.clock = signing_context.clock
        self._job = job or Job("leaf_certificates", signing_context.clock.seconds)
        #: The certificates in use whose last renewal failed.
        self._failing: set[CachedLeaf] = set()
        #: After the servers were unavailable: until when no renewal is sent, and the error for those meanwhile.
        self._paused_until, self._outage = 0.0, ""
        #: The end of the shorter pause for subjects without a usable certificate.
        self._urgent_paused_until = 0.0
        self._stored = stored
        self._signer, self._trusted = "", TrustedKeys(())
        self._first_roots_until = 0.0
        self.rotated_at = -inf
        if stored is not None:
            stored.listen(self._save_all)

    @property
    def jobs(self) -> list[Job]:
        """One job for all renewals, if there are certificates. Its failure ends when nobody uses those that failed."""
        if self._failing:
            self._failing = set(filter(self._is_in_use, self._failing))
            if not self._failing:
                self._job.idle()
        return [self._job] if self._cached else []

    def _gauges(self) -> Iterator[Gauge]:
        return leaf_gauges(self._cached, self._datacenter, self._signing_context.now())

    def _is_in_use(self, leaf: CachedLeaf) -> bool:
        return not leaf.idle or self._clock.seconds() - leaf.used_at < IN_USE_SECONDS

    def startService(self) -> None:
        """
        Start the service. If certificates are stored, watch the CA's roots at once, so that stored certificates whose
        root is gone are deleted.
        """
        super().startService()
        if self._stored is not None:
            self._stored.when_loaded().addCallback(self._on_loaded, self._stored)

    def _on_loaded(self, _: None, stored: StoredLeaves) -> None:
        if not self._is_stopped and not stored.is_empty:
            self._first_roots_until = self._clock.seconds() + FIRST_ROOTS_SECONDS
            self._follow_roots()

    def stopService(self) -> None:
        """Stop all requests, and respond to blocking queries with the current certificates."""
        super().stopService()
        self._is_stopped = True
        if self._clock_check.running:
            self._clock_check.stop()
        cancel(self._watching)
        for leaf in self._cached.values():
            leaf.driver.stop()
            for done in list(leaf.waiting):
                if leaf.life.valid(self._clock.seconds()):
                    self._respond(leaf, done)
                else:
                    self._remove_waiter(leaf, done)
                    done.errback(Cancelled())

    def _clock_offset(self) -> float:
        """Return the difference between the wall clock and the monotonic clock, in seconds."""
        return self._signing_context.now() - self._clock.seconds()

    def _check_clock(self) -> None:
        """Follow the wall clock, and drop the expired certificates that are not being renewed."""
        self._adjust_to_wall_clock()
        for subject, leaf in [*self._cached.items()]:
            if leaf.is_postponed and not leaf.life.valid(self._clock.seconds()):
                self._drop(subject)

    def _adjust_to_wall_clock(self) -> None:
        offset = self._clock_offset()
        clock_jump = offset - self._offset
        if abs(clock_jump) >= CLOCK_SET_SECONDS:
            self._offset = offset
            for leaf in self._cached.values():
                leaf.life.moved(-clock_jump, self._clock.seconds())
                leaf.driver.schedule_drain()

    # ---- queries ----

    def get(
        self, subject: Subject, min_index: int = 0, seconds: float = 0.0
    ) -> ReadResponse[IssuedCert] | Deferred[ReadResponse[IssuedCert]]:
        """
        Return a certificate with its private key: L{IssuedCert}.

        @param min_index: wait for a certificate with a larger index; 0 for the current one.
        @param seconds: the maximum duration, after which the current certificate is returned; 0 for the default.
        @return: the response includes whether it was cached. It fails if no certificate can be issued.
        """
        if self._is_stopped:
            return fail(Cancelled())
        self._adjust_to_wall_clock()
        now = self._clock.seconds()
        if now < self._first_roots_until and not self._signer:
            later: Deferred[None] = deferLater(self._clock, self._first_roots_until - now)
            return later.addCallback(lambda _: self.get(subject, min_index, seconds))
        leaf = self._get_or_add(subject)
        self._discard_if_too_old(leaf)
        self._cached[subject] = self._cached.pop(subject)  # move it to the end, as the most recently used
        leaf.used_at, leaf.was_read = now, True
        if leaf.is_postponed:
            self._request(subject, leaf)
        is_valid = leaf.life.valid(now)
        index = 0 if leaf.issued is None else leaf.issued.modify_index
        if is_valid and min_index and (index > min_index or min_index == leaf.replaced_index != index):
            return self._response(leaf, CacheStatus(True, now - leaf.issued_at))
        seconds = seconds or (self._wait if min_index else FIRST_VALUE_SECONDS)
        if not min_index or not (is_valid or leaf.life.came_expired):
            leaf.life.want(now)
            leaf.driver.schedule_drain()
            if leaf.issued is not None and leaf.life.good(now):
                return self._response(leaf)
            if self._is_usable(leaf):
                if leaf.is_loaded:
                    return self._response(leaf)
                seconds = min(seconds, REPLACEMENT_SECONDS)
        done: Deferred[ReadResponse[IssuedCert]] = Deferred(partial(self._remove_waiter, leaf))
        timer = self._clock.callLater(seconds, self._on_timeout, leaf, done)
        leaf.waiting[done] = (min_index, timer)
        return done

    def of_service(
        self, name: str, token: str, min_index: int, seconds: float, dns_names: tuple[str, ...] = ()
    ) -> ReadResponse[IssuedCert] | Deferred[ReadResponse[IssuedCert]]:
        """Return the certificate of a service, as L{get} does."""
        return self.get(Subject(service=name, names=dns_names, token=token), min_index, seconds)

    def last_dns_names(self, name: str, token: str) -> tuple[str, ...]:
        """Return the DNS names of the service's usable certificate that has any, and was requested last."""
        own = (one for one in reversed(self._cached) if one.names and (one.service, one.token) == (name, token))
        return next((subject.names for subject in own if self._is_usable(self._cached[subject])), ())

    def of_mesh_gateway(
        self, token: str, min_index: int, seconds: float
    ) -> ReadResponse[IssuedCert] | Deferred[ReadResponse[IssuedCert]]:
        """Return the certificate of the datacenter's mesh gateways, as L{get} does."""
        return self.get(Subject(is_mesh_gateway=True, token=token), min_index, seconds)

    def keep_for(self, gateway_id: str, name: str) -> None:
        """Store the certificate of a service for as long as a terminating gateway is registered."""
        if self._stored is not None:
            self._stored.add_link(gateway_id, name)

    def stop_keeping(self, gateway_id: str, name: str) -> None:
        """Undo L{keep_for}, since the gateway no longer represents the service."""
        if self._stored is not None:
            self._stored.remove_link(gateway_id, name)

    def adopt(
        self, subject: Subject, issued: IssuedCert, changed: Callable[[IssuedCert, IndexedCARoots], object]
    ) -> None:
        """
        Renew a certificate that was issued in another way, without a time limit.

        @param changed: called with each new certificate, and when the trusted roots have changed.
        """
        leaf = self._get_or_add(subject)
        leaf.changed = changed
        self._use(leaf, issued)

    def _remove_waiter(self, leaf: CachedLeaf, done: Deferred[ReadResponse[IssuedCert]]) -> None:
        _, timer = leaf.waiting.pop(done)
        cancel(timer)

    def _on_timeout(self, leaf: CachedLeaf, done: Deferred[ReadResponse[IssuedCert]]) -> None:
        self._adjust_to_wall_clock()
        self._discard_if_too_old(leaf)
        if leaf.life.valid(self._clock.seconds()):
            self._respond(leaf, done)
        else:
            leaf.waiting.pop(done)
            done.errback(TxconsulError("no certificate was issued in time"))

    def _respond(self, leaf: CachedLeaf, done: Deferred[ReadResponse[IssuedCert]]) -> None:
        self._remove_waiter(leaf, done)
        done.callback(self._response(leaf))

    def _response(self, leaf: CachedLeaf, cached: CacheStatus = _MISS) -> ReadResponse[IssuedCert]:
        assert leaf.issued is not None
        if leaf.is_loaded and self._stored is not None and (age := self._stored.age) is not None:
            cached = CacheStatus(True, age)
        return ReadResponse(leaf.issued.modify_index, leaf.issued, cached=cached)

    # ---- cached certificates ----

    def _get_or_add(self, subject: Subject) -> CachedLeaf:
        leaf = self._cached.get(subject)
        if leaf is None:
            held = self._sizes.hold(LEAF_BYTES + len(subject.service) + len(subject.token))
            leaf = self._cached[subject] = CachedLeaf(Leaf(self._signing_context.rng), held)
            leaf.driver = Driver(leaf.life, self._clock, {RequestLeaf: lambda _: self._request(subject, leaf)})
            if not self._clock_check.running:
                self._clock_check.start(CLOCK_CHECK_SECONDS, now=False)
            self._follow_roots()
            if self._signer:
                leaf.life.root(self._signer, self._clock.seconds())
            if self._stored is not None and (
                issued := self._stored.use(subject, self._trusted, self._signing_context.now())
            ):
                self._use(leaf, issued)
                leaf.is_loaded = leaf.was_stored = True
            if len(self._cached) > CACHED_MAX:
                idle = [candidate for candidate, other in self._cached.items() if other.idle and other is not leaf]
                if idle:
                    self._drop(next((one for one in idle if self._cached[one].issued is None), idle[0]))
        return leaf

    def _is_usable(self, leaf: CachedLeaf) -> bool:
        """Return whether there is a valid certificate whose root is trusted, even if another key is the active one."""
        is_trusted = leaf.issued is not None and self._trusted.covers(leaf.signer, leaf.issued.cert_pem)
        return is_trusted and leaf.life.valid(self._clock.seconds())

    def _drop(self, subject: Subject) -> None:
        leaf = self._cached.pop(subject)
        leaf.driver.stop()
        del leaf.held

    def _request(self, subject: Subject, leaf: CachedLeaf) -> None:
        """Request a new certificate. If the old one was not used for long, drop it instead."""
        if leaf.idle and self._clock.seconds() - leaf.used_at > UNUSED_SECONDS_MAX:
            self._drop(subject)
            return
        leaf.is_postponed = leaf.is_abandoned
        if leaf.is_postponed:
            return
        request = Deferred.fromCoroutine(self._sign(subject, leaf)).addCallback(self._on_signed, subject, leaf)
        request.addErrback(self._signing_failed, subject, leaf)

    async def _sign(self, subject: Subject, leaf: CachedLeaf) -> IssuedCert:
        started, is_renewal = self._clock.seconds(), self._is_usable(leaf)
        if started < (self._paused_until if is_renewal else self._urgent_paused_until):
            raise Unavailable(self._outage)
        try:
            return await self._send_request(subject, leaf)
        except TxconsulError as error:
            if not isinstance(error, RequestRefused | ca.SigningTooOften):
                now, pause, self._outage = self._clock.seconds(), self._signing_context.spread(), str(error)
                if now >= self._paused_until:
                    self._paused_until = now + pause
                if started >= self._urgent_paused_until:  # from its start: it may fail long after the servers' return
                    self._urgent_paused_until = started + pause * URGENT_SHARE
            raise

    async def _send_request(self, subject: Subject, leaf: CachedLeaf) -> IssuedCert:
        context = Context(token=subject.token)
        request = DCSpecificRequest(datacenter=self._datacenter, options=QueryOptions(use_cache=True))
        async with self._requesting:
            self._skip_if_abandoned(subject, leaf)
            roots = await call_method(self._cache.call, ca.roots, request, context)
            id = subject.id(roots.value.trust_domain, self._datacenter)
            csr, key_pem = await self._signing_context.worker.run(
                key_and_request, id, subject, self._signing_context.entropy
            )
            signing_request = CASignRequest(csr=csr, datacenter=self._datacenter)
            issued = await call_method(self._cache.call, ca.sign, signing_request, context)
        return replace(issued, private_key_pem=key_pem)

    def _skip_if_abandoned(self, subject: Subject, leaf: CachedLeaf) -> None:
        """
        Skip the request for a first certificate if its clients have given up, so that waiting clients go first.

        A subject is skipped only once. Otherwise a client with a short timeout might never get its certificate.

        @raise RequestRefused: it is skipped.
        """
        if leaf.issued is None and leaf.idle and hash(subject) not in self._skipped:
            self._skipped.append(hash(subject))
            raise RequestRefused("no client waits for it any more")

    def _on_signed(self, issued: IssuedCert, subject: Subject, leaf: CachedLeaf) -> None:
        leaf.is_loaded = leaf.is_refused = False
        self._use(leaf, issued)
        self._save(subject, leaf, is_new=True)

    def _use(self, leaf: CachedLeaf, issued: IssuedCert) -> None:
        """Store a new certificate in C{leaf}, schedule its renewal, and respond to the queries that wait for it."""
        leaf.replaced_index = 0 if leaf.issued is None else leaf.issued.modify_index
        self._adjust_to_wall_clock()
        now = self._clock.seconds()
        valid_from, valid_until = (
            unpack_time(moment) / SECOND - self._offset for moment in (issued.valid_after, issued.valid_before)
        )
        signer_before, leaf.signer = leaf.signer, authority_key_id(read_certificate(issued.cert_pem))
        if signer_before not in ("", leaf.signer):
            self.rotated_at = now
        if self._signer not in ("", leaf.signer) and not _is_of(issued, self._roots.trust_domain):
            leaf.life.root(leaf.signer, now)  # the roots of another cluster are no reason to renew it early
        leaf.life.signed(leaf.signer, valid_from, valid_until, now)
        leaf.driver.schedule_drain()
        if leaf.issued is not None:
            self._renewed.add()
        leaf.failure, leaf.rate_limited = "", 0
        leaf.issued, leaf.issued_at = issued, now
        self._failing.discard(leaf)
        if not self._failing:
            self._job.succeeded()
        for done, (min_index, _) in list(leaf.waiting.items()):
            if issued.modify_index > min_index or min_index == leaf.replaced_index:
                self._respond(leaf, done)
        self._notify(leaf)

    def _signing_failed(self, reason: Failure, subject: Subject, leaf: CachedLeaf) -> None:
        """Report the error to waiting clients, unless the old certificate is still valid."""
        self._adjust_to_wall_clock()
        self._discard_if_too_old(leaf)
        now, error = self._clock.seconds(), reason.value
        if isinstance(error, PermissionDenied):
            leaf.is_refused, leaf.was_read = True, False
            if self._stored is not None:
                self._stored.delete(subject)
        is_rate_limited = isinstance(error, ca.SigningTooOften)
        if leaf.issued is not None:
            if self._is_in_use(leaf) or not leaf.is_abandoned:
                (self._rate_limited if is_rate_limited else self._not_renewed).add()
            leaf.failure = "rate_limited" if is_rate_limited else "signing_error"
            leaf.rate_limited = leaf.rate_limited + 1 if is_rate_limited else 0
        leaf.life.failed(now, busy=is_rate_limited)
        leaf.driver.schedule_drain()
        is_valid = leaf.life.valid(now)
        self._log.debug("Cannot get a leaf certificate: {error}", error=error)
        if leaf.issued is not None and self._is_in_use(leaf) and not is_rate_limited:
            if leaf not in self._failing:
                text = "Cannot renew a certificate: service={service} error={error}"
                self._log.warn(text, service=subject.service, error=error)
            self._failing.add(leaf)
            self._job.failed(error_text(reason))
        if leaf.issued is None and self._cached.get(subject) is leaf:
            self._drop(subject)  # the next query requests it again, also if it comes from a client that gets this error
        for done, (min_index, _) in list(leaf.waiting.items()):
            if not is_valid:
                self._remove_waiter(leaf, done)
                done.errback(error)
            elif not min_index:
                self._respond(leaf, done)

    def _notify(self, leaf: CachedLeaf) -> None:
        if leaf.changed is not None and leaf.issued is not None and self._roots.roots:
            leaf.changed(leaf.issued, self._roots)

    # ---- stored certificates ----

    def _save(self, subject: Subject, leaf: CachedLeaf, is_new: bool = False) -> None:
        if self._stored is None or leaf.issued is None or leaf.is_refused:
            return
        if self._is_usable(leaf):
            leaf.was_stored |= self._stored.save(
                subject, leaf.issued, leaf.signer, is_new=is_new, was_stored=leaf.was_stored
            )

    def _save_all(self) -> Steps[None]:
        """Store the certificates that came before the registration of their service, or before their root."""
        assert self._stored is not None
        names = self._stored.service_names()
        for subject, leaf in [*self._cached.items()]:
            if subject.service in names or subject.is_mesh_gateway or leaf.is_loaded:
                self._discard_if_too_old(leaf)
                self._save(subject, leaf)
                yield

    def _discard_if_too_old(self, leaf: CachedLeaf) -> None:
        if leaf.is_loaded and self._stored is not None and self._stored.is_too_old:
            self._discard(leaf)

    def _discard(self, leaf: CachedLeaf) -> None:
        """Stop using a certificate from the data directory."""
        leaf.is_loaded = False
        leaf.life.discard()
        if leaf.waiting:
            leaf.life.want(self._clock.seconds())
        leaf.driver.schedule_drain()

    # ---- the CA ----

    def renewal_problems(self, digest: str, registered: Container[str]) -> Iterator[str]:
        """
        Say what lacks the roots with this L{roots_digest}, or a certificate under the active one.

        A certificate whose token is refused counts only for the agent itself, and for a C{registered} service that has
        no other. Otherwise that of a leaked token would be awaited until it expires.
        """
        if self._cached and roots_digest(self._roots.roots) != digest:
            yield "does not have the present roots"
            return
        now, active = self._clock.seconds(), TrustedKeys(root for root in self._roots.roots if root.active)
        permitted = {subject.service for subject, leaf in self._cached.items() if not leaf.is_refused}
        for subject, leaf in self._cached.items():
            is_needed = leaf.changed or (subject.service in registered and subject.service not in permitted)
            if leaf.issued is None or not leaf.life.valid(now) or (leaf.is_refused and not is_needed):
                continue
            if active.covers(leaf.signer, leaf.issued.cert_pem):
                continue
            name = subject.service or ("the mesh gateway" if subject.is_mesh_gateway else "the agent itself")
            if leaf.is_refused:
                yield f"the token of {name} is refused"
            else:
                yield f"{name} waits for a new certificate" + (f" ({leaf.failure})" if leaf.failure else "")

    def _follow_roots(self) -> None:
        if self._watching is None:
            warn = partial(self._log.debug, "Cannot get the CA's roots: {error}")
            self._watching = follow(self._update_roots, self._clock, ROOTS_RETRY, job=None, warn=warn)

    async def _update_roots(self, index: int) -> int:
        """Wait for new roots of the CA, and pass the active one to all certificates."""
        options = QueryOptions(use_cache=True, min_query_index=index, max_query_time=ROOTS_SECONDS * SECOND)
        request = DCSpecificRequest(datacenter=self._datacenter, options=options)
        response = await call_method(self._cache.call, ca.roots, request, Context())
        roots = replace(response.value, index=response.index)
        changed, self._roots = roots.roots != self._roots.roots, roots
        self._signer = next((root.signing_key_id for root in roots.roots if root.active), "")
        self._trusted = TrustedKeys(roots.roots)
        if self._stored is not None:
            self._stored.delete_unusable(self._trusted, self._signing_context.now())
        if changed:
            self.rotated_at = self._clock.seconds()
            for leaf in self._cached.values():
                if leaf.is_loaded and leaf.issued is not None and not _is_of(leaf.issued, roots.trust_domain):
                    self._discard(leaf)
                leaf.life.root(self._signer, self._clock.seconds())
                if not leaf.idle and leaf.issued is not None and not self._is_usable(leaf):  # its root was dropped
                    leaf.life.want(self._clock.seconds())
                leaf.driver.schedule_drain()
                self._notify(leaf)
            if self._stored is not None:
                self._stored.call_listeners()
        return response.index


def _is_of(issued: IssuedCert, trust_domain: str) -> bool:
    """Whether a certificate is of the cluster with this trust domain."""
    return any(f"//{trust_domain.lower()}/" in uri.lower() for uri in uris_of(read_certificate(issued.cert_pem)))
