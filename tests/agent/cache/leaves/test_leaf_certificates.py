"""The leaf certificates of an agent."""

from random import Random
from typing import Any
from unittest.mock import patch

from cryptography import x509
from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.making import CLUSTER, NOW, TRUST, authority
from txconsul.agent.cache.leaves.leaf_certificates import IN_USE_SECONDS, UNUSED_SECONDS_MAX, LeafCertificates
from txconsul.agent.cache.leaves.leaf_requests import SigningContext, Subject
from txconsul.agent.cache.leaves.trusted_keys import roots_digest
from txconsul.api.methods.mesh.ca import SigningTooOften
from txconsul.connect.ca import signing
from txconsul.connect.ca.certificate_parsing import nanoseconds, read_certificate, read_key, root_record
from txconsul.connect.ca.leaf_signing_requests import read_leaf_subject
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest, NoKnownServers, PermissionDenied, Unavailable
from txconsul.language.go.time import pack_time
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert
from txconsul.records.query import Context, QueryOptions
from txconsul.storage.disk_thread import Inline

DAY = 86400.0
#: The default duration of a blocking query in seconds.
WAIT = 300.0


class Authority:
    """
    Simulated servers.

    @ivar signed: the tokens of the certificate requests.
    @ivar refused: an error that they return instead.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._news: list[Deferred[Any]] = []
        self.signed: list[str] = []
        self.refused: Exception | None = None
        self.set_by = 0.0
        self.index = 0
        self.change(1)

    def change(self, seed: int, *, keeps_old: bool = False) -> None:
        """Sign with another root."""
        old = [replace(root, active=False) for root in self.roots.roots] if keeps_old else []
        self.key, self.certificate = authority(seed)
        self.index += 100
        record = root_record(self.certificate.public_bytes(signing.Encoding.PEM).decode(), "consul", CLUSTER)
        self.roots: IndexedCARoots = IndexedCARoots(active_root_id=record.id, roots=(*old, record), trust_domain=TRUST)
        news, self._news = self._news, []
        for one in news:
            one.callback(ReadResponse(self.index, self.roots))

    def call(self, method: str, request: Any, context: Context) -> Any:
        """See L{ICaller}."""
        if self.refused is not None:
            raise self.refused
        if method == "ConnectCA.Roots":
            if request.options.min_query_index < self.index:
                return ReadResponse(self.index, self.roots)
            self._news.append(Deferred())
            return self._news[-1]
        self.signed.append(context.token)
        wanted = read_leaf_subject(request.csr, "dc1", "consul", TRUST)
        public: Any = wanted.request.public_key()
        now = NOW + self._clock.seconds() + self.set_by
        pem = signing.leaf(wanted.names, public, self.certificate, self.key, len(self.signed), now, 3 * DAY)
        made = read_certificate(pem)
        self.index += 1
        return IssuedCert(
            cert_pem=pem,
            modify_index=self.index,
            valid_after=pack_time(nanoseconds(made.not_valid_before_utc)),
            valid_before=pack_time(nanoseconds(made.not_valid_after_utc)),
        )


class LeavesTests(SynchronousTestCase):
    """L{LeafCertificates}."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.authority = Authority(self.clock)
        self.set_by = 0.0
        making = SigningContext(
            Inline(), Random(1).randbytes, Random(1), lambda: NOW + self.clock.seconds() + self.set_by, self.clock
        )
        self.leaves = LeafCertificates("dc1", self.authority, making, wait=WAIT)  # type: ignore[arg-type]
        self.leaves.startService()
        self.addCleanup(self.leaves.stopService)

    def get(self, name: str = "web", min_index: int = 0, token: str = "") -> ReadResponse:
        """Return a certificate that is available in this turn."""
        found = self.leaves.of_service(name, token, min_index, 0.0)
        if isinstance(found, Deferred):
            self.clock.advance(0)
            found = self.successResultOf(found)
        assert isinstance(found, ReadResponse)
        return found

    def pass_days(self, days: float) -> None:
        """Advance the time hour by hour."""
        self.clock.pump([3600.0] * int(days * 24))

    def test_held(self) -> None:
        """A certificate is requested once, and has its private key. Each service and each token has its own."""
        found = self.get().value
        certificate = read_certificate(found.cert_pem)
        self.assertEqual(certificate.public_key(), read_key(found.private_key_pem).public_key())
        self.assertIs(self.get().value, found)
        self.get("db")
        self.get(token="t")
        self.assertEqual(self.authority.signed, ["", "", "t"])

    def test_lastNames(self) -> None:
        """
        C{last_dns_names} returns the DNS names of the last signed certificate that had any, for that service and token.
        Other services, other tokens and unsigned requests are ignored.
        """
        for name, token, hosts in (("web", "a", ("own",)), ("web", "a", ()), ("web", "b", ("b",)), ("db", "a", ("c",))):
            self.leaves.of_service(name, token, 0, 0.0, hosts)
            self.clock.advance(0)
        self.assertNoResult(self.leaves.of_service("web", "a", 0, 0.0, ("unsigned",)))
        self.addCleanup(self.clock.advance, 0)
        self.assertEqual(self.leaves.last_dns_names("web", "a"), ("own",))

    def test_together(self) -> None:
        """Concurrent queries for the same certificate share one request."""
        asked = [self.leaves.of_service("web", "", 0, 0.0) for _ in range(3)]
        self.clock.advance(0)
        self.assertEqual(len({id(self.successResultOf(one).value) for one in asked}), 1)  # type: ignore[arg-type]
        self.assertEqual(len(self.authority.signed), 1)

    def give_up(self, name: str) -> None:
        """Ask for a certificate, and leave before it is requested."""
        self.leaves.of_service(name, name, 0, 0.0).addErrback(lambda _: None).cancel()

    def test_abandoned(self) -> None:
        """Certificates for which no client waits any more are not signed."""
        for number in range(50):
            self.give_up(f"gone{number}")
        self.get(token="waiting")
        self.clock.pump([60] * 3)
        self.assertEqual(self.authority.signed, ["waiting"])

    def test_impatient(self) -> None:
        """A client that always gives up too early has its certificate at once when it asks for the third time."""
        for _ in range(2):
            self.give_up("web")
            self.clock.advance(1)
        self.assertIsInstance(self.leaves.of_service("web", "web", 0, 0.0), ReadResponse)

    def test_waits(self) -> None:
        """
        A blocking query waits for the next certificate, at most for its duration; one with an older index returns
        immediately.
        """
        index = self.get().index
        self.assertTrue(self.get(min_index=index - 1).cached.hit)  # type: ignore[union-attr]
        waiting = self.leaves.of_service("web", "", index, 60.0)
        assert isinstance(waiting, Deferred)
        self.clock.advance(59)
        self.assertNoResult(waiting)
        self.clock.advance(1)
        self.assertEqual(self.successResultOf(waiting).index, index)

    def test_otherRoot(self) -> None:
        """After a change of the CA's root, a query gets a new certificate immediately, a blocking one soon."""
        index = self.get().index
        waiting = self.leaves.of_service("web", "", index, 60.0)
        assert isinstance(waiting, Deferred)
        self.authority.change(2)
        self.clock.pump([0, 30, 0])
        read_certificate(self.successResultOf(waiting).value.cert_pem).verify_directly_issued_by(
            self.authority.certificate
        )
        self.authority.change(3)
        self.clock.advance(0)
        read_certificate(self.get().value.cert_pem).verify_directly_issued_by(self.authority.certificate)

    def test_renewed(self) -> None:
        """A certificate is renewed while it is in use, and dropped when it was not used for a long time."""
        first = self.get()
        self.pass_days(2.8)
        self.assertGreater(self.get().index, first.index)
        asked = len(self.authority.signed)
        self.pass_days(2 * UNUSED_SECONDS_MAX / DAY + 3)
        self.assertLessEqual(len(self.authority.signed), asked + 2)
        self.assertEqual(self.leaves._cached, {})

    def test_job(self) -> None:
        """A renewal that keeps failing is reported while its certificate is in use."""
        self.get()
        self.authority.refused = NoKnownServers()
        self.pass_days(2.8)
        self.assertEqual(self.leaves.jobs[0].status(0).state, "ok")
        for _ in range(4):
            self.get()
            self.clock.advance(100)
        self.assertTrue(self.leaves.jobs[0].status(0).is_failing)
        self.clock.advance(IN_USE_SECONDS)
        self.assertFalse(self.leaves.jobs[0].status(0).is_failing)

    def refuse_renewal(self) -> ReadResponse:
        """Return a certificate whose renewal was then refused. Further requests would succeed."""
        first = self.get(token="job")
        self.authority.change(2)
        self.clock.advance(0)
        self.authority.refused = PermissionDenied()
        self.clock.pump([30, 0, 30, 0])
        self.authority.refused = None
        return first

    def test_refusedNotRepeated(self) -> None:
        """After a refusal, a certificate that nobody reads is not requested again, even for a new root."""
        self.refuse_renewal()
        self.authority.change(3)
        self.pass_days(2.9)
        self.assertEqual(self.authority.signed, ["job"])

    def test_refusedNoGauges(self) -> None:
        """
        A certificate whose renewal was refused is left out of the gauges once another token has a certificate for the
        same service.
        """
        self.refuse_renewal()
        self.get()
        self.assertEqual([gauge.value for gauge in self.leaves._gauges()][1:], [0, 0])

    def test_refusedUsable(self) -> None:
        """A certificate whose renewal was refused is still returned while no other one can be issued."""
        first = self.refuse_renewal()
        self.pass_days(2.9)
        self.authority.refused = PermissionDenied()
        self.assertIs(self.get(token="job").value, first.value)

    def test_refusedReadAgain(self) -> None:
        """
        A blocking query for a certificate whose renewal was refused starts the renewal again, and gets the new
        certificate.
        """
        index = self.refuse_renewal().index
        self.assertGreater(self.get(min_index=index, token="job").index, index)

    def test_refusedExpires(self) -> None:
        """A certificate whose renewal was refused is dropped when it has expired."""
        self.refuse_renewal()
        self.pass_days(3.1)
        self.assertEqual(self.leaves._cached, {})

    def test_refusedWhileWaiting(self) -> None:
        """A refused renewal is repeated while a query waits."""
        index = self.get(token="job").index
        waiting = self.leaves.of_service("web", "job", index, 600.0)
        self.refuse_renewal()
        self.clock.pump([60, 0])
        self.assertGreater(self.successResultOf(waiting).index, index)

    def test_refusalEnded(self) -> None:
        """
        Once a refused renewal has succeeded, the certificate is renewed again before its expiry although nobody reads
        it.
        """
        self.leaves.of_service("web", "job", self.get(token="job").index, 600.0)
        self.refuse_renewal()
        self.clock.pump([60, 0])
        self.pass_days(2.9)
        self.assertEqual(self.authority.signed, ["job"] * 3)

    def set_clocks(self, days: float) -> None:
        """Set the wall clock, as after a suspension of the machine."""
        self.set_by += days * DAY
        self.authority.set_by = self.set_by

    def test_clockSet(self) -> None:
        """
        After the wall clock jumps past a certificate's expiry, a query gets a new certificate, or an error if the
        servers are unreachable.
        """
        first = self.get()
        self.set_clocks(4)
        self.assertGreater(self.get().index, first.index)
        self.set_clocks(4)
        for min_index in (0, 1):
            self.authority.refused = NoKnownServers()
            asked = self.leaves.of_service("web", "", min_index, 20.0)
            assert isinstance(asked, Deferred)
            self.clock.advance(20.0)
            self.failureResultOf(asked)
        self.authority.refused = None

    def test_clockSetWhileWaiting(self) -> None:
        """A blocking query gets a new certificate soon after the wall clock was set past the end of the old one."""
        index = self.get().index
        waiting = self.leaves.of_service("web", "", index, 300.0)
        assert isinstance(waiting, Deferred)
        self.clock.advance(60.0)
        self.set_clocks(4)
        self.assertNoResult(waiting)
        self.clock.pump([10.0] * 4)
        self.assertGreater(self.successResultOf(waiting).index, index)

    def test_clockWrong(self) -> None:
        """An agent whose clock is far ahead of the CA's does not request certificates all the time."""
        self.set_by = 10 * DAY
        self.get()
        self.clock.pump([1.0] * 600)
        self.assertLess(len(self.authority.signed), 12)

    def test_clockWrongWhileWatched(self) -> None:
        """A blocking query waits for the next renewal of a certificate that seemed expired when it was issued."""
        self.set_by = 10 * DAY
        waiting = self.leaves.of_service("web", "", self.get().index, 0.0)
        self.clock.advance(59)
        self.assertNoResult(waiting)
        self.clock.pump([1.0, 1.0])
        self.successResultOf(waiting)

    def test_many(self) -> None:
        """
        The cache holds at most C{CACHED_MAX} certificates, including failed requests, and does not evict the agent's
        own certificate.
        """
        with patch("txconsul.agent.cache.leaves.leaf_certificates.CACHED_MAX", 3):
            self.leaves.adopt(Subject(node="n1"), self.get("a").value, lambda issued, roots: None)
            for name in "abcda":
                self.get(name)
            self.authority.refused = NoKnownServers()
            for name in "xyz":
                refused = self.leaves.of_service(name, "", 0, 0.0)
                assert isinstance(refused, Deferred)
                self.clock.advance(0)
                self.failureResultOf(refused, NoKnownServers)
        self.assertIn(Subject(node="n1"), self.leaves._cached)
        self.assertLessEqual(len(self.leaves._cached), 3)

    def test_notGiven(self) -> None:
        """
        If signing fails, a query gets the cached certificate while that is valid, and the error if there is none or it
        has expired.
        """
        self.authority.refused = NoKnownServers()
        asked = self.leaves.of_service("web", "", 0, 0.0)
        assert isinstance(asked, Deferred)
        self.clock.advance(0)
        self.failureResultOf(asked, NoKnownServers)
        self.authority.refused = None
        held = self.get().value
        self.authority.change(2)
        self.clock.advance(0)
        self.authority.refused = SigningTooOften()
        self.assertIs(self.get().value, held)
        self.pass_days(3.1)
        late = self.leaves.of_service("web", "", 0, 0.0)
        assert isinstance(late, Deferred)
        self.clock.advance(0)
        self.failureResultOf(late, SigningTooOften)

    def test_outdatedRoots(self) -> None:
        """If the CA's key is newer than the agent's roots, a certificate is requested only once more."""
        self.get("db")
        self.authority.key, self.authority.certificate = authority(2)
        for _ in range(10):
            self.get(token="t")
            self.clock.pump([30, 0])
        self.assertEqual(self.authority.signed.count("t"), 2)

    def ask_silent_servers(self, *, keeps_old: bool) -> Any:
        """Change the root, and return a query that has waited two seconds for servers that do not respond."""
        self.authority.change(2, keeps_old=keeps_old)
        self.patch(self.authority, "call", lambda *arguments: Deferred())
        asked = self.leaves.of_service("web", "", 0, 0.0)
        self.clock.pump([0, 1.5])
        self.assertNoResult(asked)
        self.clock.advance(0.5)
        return asked

    def test_silentAfterNewRoot(self) -> None:
        """
        After the root changes while the servers are silent, a query waits two seconds and then gets the certificate
        from the old root, which is still trusted.
        """
        old = self.get().value
        self.assertIs(self.successResultOf(self.ask_silent_servers(keeps_old=True)).value, old)

    def test_silentAfterDroppedRoot(self) -> None:
        """
        After the root changes while the servers are silent, a query still waits after two seconds if the old root is no
        longer trusted.
        """
        self.get()
        self.assertNoResult(self.ask_silent_servers(keeps_old=False))

    def fail_in_large_cluster(self, error: Exception) -> None:
        """Let the request of another service fail, with the longest pause for 5,000 agents."""
        self.patch(SigningContext, "spread", lambda context: 199.0)
        self.authority.refused = error
        asked = self.leaves.of_service("other", "", 0, 0.0)
        self.clock.advance(0)
        self.failureResultOf(asked, type(error))
        self.authority.refused = None

    def test_renewalPaused(self) -> None:
        """
        After a signing request has failed, a renewal waits for the whole pause of 199 seconds, even if another service
        gets its first certificate meanwhile.
        """
        old = self.get().value
        self.authority.change(2, keeps_old=True)
        self.fail_in_large_cluster(NoKnownServers())
        self.clock.advance(198)
        self.get("db")
        self.assertIs(self.get().value, old)
        self.clock.advance(1)
        self.assertIsNot(self.get().value, old)

    def test_expiredDuringPause(self) -> None:
        """
        An expired certificate is replaced after 50 seconds, although renewals are paused for 199 seconds after a failed
        request.
        """
        old = self.get().value
        self.fail_in_large_cluster(NoKnownServers())
        self.set_clocks(4)
        self.clock.advance(50)
        self.assertIsNot(self.get().value, old)

    def test_refusedNames(self) -> None:
        """A server's error for the first certificate of one service does not delay another service."""
        self.fail_in_large_cluster(InvalidRequest("invalid DNS name"))
        self.assertTrue(self.get().value.cert_pem)

    def test_spread(self) -> None:
        """
        With 5,000 agents, a client that retries every five seconds after a failed request gets its first certificate
        within a minute. The delays of eight services differ by more than 25 seconds.
        """
        self.leaves._signing_context = self.leaves._signing_context._replace(agents=lambda: 5000)
        delays = []
        for name in "abcdefgh":
            self.authority.refused, seconds = NoKnownServers(), 0
            while Subject(service=name) not in self.leaves._cached:
                self.leaves.of_service(name, "", 0, 0.0).addErrback(lambda reason: reason.trap(Unavailable))
                self.clock.pump([0, 5])
                self.authority.refused, seconds = None, seconds + 5
            delays.append(seconds)
        self.assertLessEqual(max(delays), 60)
        self.assertGreater(max(delays) - min(delays), 25)

    def test_lowerIndex(self) -> None:
        """
        If the servers' index falls, as after a restore, queries with the old certificate's higher index still get the
        new certificate.
        """
        index = self.get().index
        waiting = self.leaves.of_service("web", "", index, 300.0)
        self.authority.change(2)
        self.authority.index = 5
        self.clock.pump([0, 30, 0])
        self.assertEqual((self.successResultOf(waiting).index, self.get(min_index=index).index), (6, 6))

    def test_askedAgainAtOnce(self) -> None:
        """A client may ask again as soon as it gets the error, and gets the certificate if there is one now."""

        def ask_again(reason: Failure) -> Any:
            reason.trap(PermissionDenied)
            self.authority.refused = None
            return self.leaves.of_service("web", "", 0, 0.0)

        self.authority.refused = PermissionDenied()
        asked = self.leaves.of_service("web", "", 0, 0.0)
        assert isinstance(asked, Deferred)
        asked.addErrback(ask_again)
        self.clock.advance(0)
        self.clock.advance(0)
        self.assertTrue(self.successResultOf(asked).value.cert_pem)

    def test_kept(self) -> None:
        """
        The agent's own certificate is renewed with its DNS names although nobody reads it, and the callback gets each
        renewal and a new root.
        """
        own = Subject(node="n1", names=("localhost",))
        issued_leaves: list[tuple[IssuedCert, IndexedCARoots]] = []
        self.leaves.adopt(own, self.get().value, lambda issued, roots: issued_leaves.append((issued, roots)))
        self.pass_days(30)
        self.assertGreater(len(issued_leaves), 9)
        names = read_certificate(issued_leaves[-1][0].cert_pem).extensions.get_extension_for_class(
            x509.SubjectAlternativeName
        )
        self.assertEqual(names.value.get_values_for_type(x509.DNSName), ["localhost"])
        self.authority.change(2)
        self.clock.advance(0)
        self.assertEqual(issued_leaves[-1][1].active_root_id, self.authority.roots.active_root_id)

    def test_noCircle(self) -> None:
        """A server that does not block, for example while it stops, is not queried in a busy loop."""
        self.get()
        asked = 0
        honest = self.authority.call

        def hasty(method: str, request: Any, context: Context) -> Any:
            nonlocal asked
            asked += 1
            return honest(method, replace(request, options=QueryOptions()), context)

        self.authority.call = hasty  # type: ignore[method-assign]
        self.authority.change(2)
        self.clock.pump([1.0] * 100)
        self.assertLess(asked, 50)

    def test_stops(self) -> None:
        """When the agent stops, all queries return, and no delayed call remains."""
        index = self.get().index
        waiting = self.leaves.of_service("web", "", index, 60.0)
        assert isinstance(waiting, Deferred)
        self.leaves.stopService()
        self.assertEqual(self.successResultOf(waiting).index, index)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def problems(self, *registered: str) -> list[str]:
        """Return what lacks the authority's present roots, or a certificate under the active one."""
        return [*self.leaves.renewal_problems(roots_digest(self.authority.roots.roots), registered)]

    def replace_root(self, *refused: str) -> None:
        """Replace the root. For the next minute, the servers refuse these tokens; without any, no time passes."""
        call = self.authority.call

        def refusing(method: str, request: Any, context: Context) -> Any:
            if method == "ConnectCA.Sign" and context.token in refused:
                raise PermissionDenied()
            return call(method, request, context)

        self.patch(self.authority, "call", refusing)
        self.authority.change(2, keeps_old=True)
        self.clock.pump([1.0] * (60 if refused else 0))

    def test_noProblemWithoutCertificates(self) -> None:
        """An agent without certificates needs no roots for a drop of the old ones."""
        self.assertEqual(self.problems(), [])

    def test_otherRootsAreProblem(self) -> None:
        """An agent with a certificate is not ready for a drop until it has the leader's roots."""
        self.get()
        self.assertEqual([*self.leaves.renewal_problems("other", ())], ["does not have the present roots"])

    def test_oldCertificateIsProblem(self) -> None:
        """A certificate under a root that is only still trusted delays a drop, until it is renewed."""
        self.get()
        self.replace_root()
        before = self.problems()
        self.clock.pump([1.0] * 60)
        self.assertEqual((before, self.problems()), (["web waits for a new certificate"], []))

    def test_onlyTokenRefused(self) -> None:
        """A refused token delays a drop only if its service is registered."""
        self.get(token="leaked")
        self.replace_root("leaked")
        self.assertEqual((self.problems("web"), self.problems()), (["the token of web is refused"], []))

    def test_otherTokenPermitted(self) -> None:
        """A refused token does not delay a drop if its service has a certificate for another one."""
        self.get(token="leaked")
        self.get(token="own")
        self.replace_root("leaked")
        self.assertEqual(self.problems("web"), [])

    def test_endedCertificateIsNoProblem(self) -> None:
        """A certificate that has ended does not delay a drop."""
        self.get(token="leaked")
        self.replace_root("leaked")
        (leaf,) = self.leaves._cached.values()
        self.patch(type(leaf.life), "valid", lambda life, now: False)
        self.assertEqual(self.problems("web"), [])

    def test_unsignedIsNoProblem(self) -> None:
        """A certificate that was never issued does not delay a drop."""
        self.get("db")
        self.leaves.of_service("web", "", 0, 0.0).addErrback(lambda _: None)
        self.assertEqual(self.problems("web"), [])
