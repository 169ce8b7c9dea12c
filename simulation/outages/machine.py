"""
The programs on the client agent's machine: Envoys, and clients of HTTP and DNS. They check all that they get.

A I{view} is one way to learn something from the agent, such as one proxy's stream or one route. Views are updated at
slightly different moments, so a denial is final for the view that has shown it.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Coroutine, Iterable
from functools import lru_cache, partial
from typing import Any

from cryptography import x509
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.protocol import DatagramProtocol
from twisted.python.failure import Failure

from simulation.invariants import InvariantViolated
from simulation.outages.datacenter import EXPIRING, FRIEND, SECRETS, OutageDatacenter
from simulation.outages.envoy import SimulatedEnvoy
from txconsul.api.dns import message
from txconsul.connect.proxies.envoy_protobuf import ENDPOINT, LISTENER, SECRET
from txconsul.net.http_client.http1 import Response
from txconsul.net.memory.ports import DatagramPort
from txconsul.testing.memory_agent import Body

#: Reads that need a leader. Proxies read the same data from the cache.
_UNCACHED_READS = (
    ("web", "/v1/health/connect/api"),
    ("web", "/v1/health/service/api?consistent"),
    ("web", "/v1/discovery-chain/api"),
    ("db", "/v1/config/service-intentions/db"),
    ("db", "/v1/connect/intentions/match?by=destination&name=db"),
)
_UNCACHED_SECONDS = 20.0
#: The error of an age: it is rounded, and the last contact may be a moment before the outage.
_AGE_ERROR_SECONDS = 1.5


class _Resolver(DatagramProtocol):
    def __init__(self) -> None:
        self.received: Deferred[bytes] = Deferred()

    def datagramReceived(self, datagram: bytes, addr: object) -> None:
        self.received.callback(datagram)


@lru_cache(32)
def _read_leaf(pem: str) -> tuple[str, float]:
    """The trust domain of a certificate, and its end in seconds since 1970."""
    leaf = x509.load_pem_x509_certificates(pem.encode())[0]
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    (id,) = names.get_values_for_type(x509.UniformResourceIdentifier)
    return id.split("/")[2], leaf.not_valid_after_utc.timestamp()


class SimulatedMachine:
    """
    @ivar envoys: by service.
    @ivar is_online: whether the agent has caught up with working servers. Only then a refused token is a revocation.
    @ivar has_leader: whether the agent may reach a leader.
    @ivar last_contact: the agent's time of day when its last server went away; None while it may reach one.
    @ivar is_restarted: whether the agent has started after that, so that all its data is stored data.
    @ivar generation: of the last cluster with which the agent has caught up.
    @ivar on_denial: called when a view shows a new denial or revocation.
    @ivar checked: how often each rule applied.
    """

    def __init__(
        self, datacenter: OutageDatacenter, trace: Callable[[str], None], failed: Callable[[Failure], None]
    ) -> None:
        self._dc = datacenter
        self._trace = trace
        self._failed = failed
        self.envoys: dict[str, SimulatedEnvoy] = {}
        self.is_online = self.is_restarted = False
        self.has_leader = True
        self.last_contact: float | None = None
        self.generation = 0
        self.on_denial: Callable[[], None] = lambda: None
        self.checked: Counter[str] = Counter()
        #: By view, the callers and tokens that it has refused; and those for which the disk did not respond.
        self._refused: defaultdict[str, set[str]] = defaultdict(set)
        self._not_stored: list[tuple[str, str]] = []
        #: By view, what the last round of requests has shown.
        self._shown: dict[str, object] = {}

    def require(self, rule: str, holds: object, text: str) -> None:
        """Count the use of a rule, and end the run if it does not hold."""
        self.checked[rule] += 1
        if not holds:
            self._failed(Failure(InvariantViolated(rule, text)))

    # ---- processes ----

    def start_envoys(self) -> None:
        """Start those that do not run. The others connect again, since their agent is new."""
        for name, id in self._dc.proxies.items():
            if name in self.envoys:
                self.envoys[name].reconnect()
            else:
                changed = partial(self._on_envoy, name)
                self.envoys[name] = SimulatedEnvoy(
                    self._dc.cluster, self._dc.client.address, id, SECRETS[name], changed
                )

    def stop_envoys(self, *names: str) -> None:
        """Stop some, or all."""
        for name in names or [*self.envoys]:
            if name in self.envoys:
                self.envoys.pop(name).end()

    def on_agent_ended(self) -> None:
        """What the agent has applied while its disk hung may be lost."""
        for view, name in self._not_stored:
            self._refused[view].discard(name)
        self._not_stored.clear()
        self.is_online = False

    def on_disk_recovered(self) -> None:
        """The agent has had time to store what it applied while its disk hung."""
        self._not_stored.clear()

    # ---- the rules about each response ----

    def _note(self, view: str, granted: Iterable[str], refused: Iterable[str]) -> None:
        for name in self._refused[view]:
            self.require("denials_are_kept", name not in granted, f"{view} has refused {name}, and accepts it again")
        for name in sorted(set(refused) - self._refused[view]):
            self._trace(f"{view} refuses {name}")
            self._refused[view].add(name)
            if self._dc.disk.hangs:
                self._not_stored.append((view, name))
            self.on_denial()

    def _note_callers(self, view: str, permitted: set[str], asked: Iterable[str]) -> None:
        """A view that denies all callers may only lack its intentions."""
        if not self._dc.has_acls and self.generation < self._dc.generation and permitted.issuperset(asked):
            return  # a new cluster allows all callers until its intentions are written
        self._note(view, permitted, self._dc.denied.intersection(asked) - permitted if FRIEND in permitted else ())
        for caller in sorted(permitted - {FRIEND}):
            self._check_generation(view, caller, int(caller.removeprefix("caller")[0]))
        if permitted:
            self._check_age(view)

    def _note_token(self, view: str, name: str, *, is_accepted: bool) -> None:
        if not self._dc.has_acls:
            return
        is_revoked = not is_accepted and self.is_online and name in self._dc.revoked
        self._note(view, [f"the token of {name}"] * is_accepted, [f"the token of {name}"] * is_revoked)
        if (
            is_accepted and name in EXPIRING and self.is_restarted and self._dc.extends_tokens
        ):  # else its end is unknown
            is_valid = self._dc.time_of_day(self._dc.client) <= self._dc.token_end
            self.require("nothing_expired_is_used", is_valid, f"{view} accepts an expired token")
        if is_accepted and self.is_restarted and name != "dns":  # cached answers do not depend on down_policy
            text = f"{view} accepts a token without servers, although down_policy is deny"
            self.require("only_cached_reads_use_stored_data", self._dc.extends_tokens, text)

    def _check_age(self, view: str) -> None:
        if self.is_restarted and self.last_contact is not None:
            age = self._dc.time_of_day(self._dc.client) - self.last_contact
            text = f"{view} has data {age:.0f} s after the last contact"
            self.require("nothing_expired_is_used", age <= self._dc.max_age + _AGE_ERROR_SECONDS, text)

    def _check_generation(self, view: str, what: str, generation: int) -> None:
        self.require(
            "other_clusters_are_forgotten", generation >= self.generation, f"{view} has {what} of an old cluster"
        )

    def _check_instances(self, view: str, addresses: set[str]) -> None:
        for address in sorted(addresses):
            self._check_generation(view, address, int(address.split(".")[2]))
            self._check_age(view)

    def _check_trust_domain(self, view: str, domain: str) -> None:
        self._check_generation(view, domain, self._dc.generation - (domain != self._dc.trust_domain))
        self._check_age(view)

    def _check_leaf(self, view: str, pem: str) -> None:
        domain, end = _read_leaf(pem)
        self._check_trust_domain(view, domain)
        is_valid = self._dc.time_of_day(self._dc.client) <= end
        self.require("nothing_expired_is_used", is_valid, f"{view} has an expired certificate")

    def _on_envoy(self, name: str, envoy: SimulatedEnvoy, url: str) -> None:
        view = f"the Envoy of {name}"
        self._note_token(view, name, is_accepted=not envoy.is_refused)
        if url == LISTENER and name == "db":
            callers = self._dc.allowed | self._dc.denied
            self._note_callers(view, envoy.permitted(callers), callers)
        elif url == ENDPOINT and name == "web":
            self._check_instances(view, envoy.instances)
        elif url == SECRET and envoy.certificate:
            self._check_leaf(view, envoy.certificate)

    # ---- requests ----

    async def send(self, secret: str, target: str, seconds: float, body: Body = b"") -> Response | None:
        """Send a request to the client agent. Return None if there is no response in time."""
        headers = {"X-Consul-Token": secret} if self._dc.has_acls else {}
        request = self._dc.client.request("POST" if body else "GET", target, body, headers)
        try:
            return await request.addTimeout(seconds, self._dc.clock)
        except Exception:  # whatever ends the connection
            return None

    async def _read(self, name: str, target: str, seconds: float, body: Body = b"") -> Any:
        """Return the JSON of a successful response, or None."""
        response = await self.send(SECRETS[name], target, seconds, body)
        if response is not None and response.status == 403:
            self._note_token(target, name, is_accepted=False)
            self._shown[target] = "refused"
        if response is None or response.status != 200:
            return None
        if "roots" not in target:  # which need no token
            self._note_token(target, name, is_accepted=True)
        if self.is_restarted and self.last_contact is not None and not body:
            age, stated = self._dc.time_of_day(self._dc.client) - self.last_contact, response.headers.get("age")
            text = f"{target} has the Age {stated!r}, {age:.0f} s after the last contact"
            self.require("stored_data_is_reported", float(stated or 0) >= age - _AGE_ERROR_SECONDS, text)
        return response.json()

    async def _read_leaf(self, name: str, seconds: float) -> None:
        target = f"/v1/agent/connect/ca/leaf/{name}"
        if leaf := await self._read(name, target, seconds):
            self._check_leaf(target, leaf["CertPEM"])
            self._shown[target] = _read_leaf(leaf["CertPEM"])[0]

    async def _read_roots(self, seconds: float) -> None:
        roots = await self._read("db", "/v1/agent/connect/ca/roots", seconds)
        if roots and roots["TrustDomain"]:
            self._check_trust_domain("the roots", roots["TrustDomain"])
            self._shown["the roots"] = roots["TrustDomain"]

    async def _authorize(self, seconds: float) -> None:
        """Ask about the friend, and about the callers that were denied but not yet refused; or else the last one."""
        view, denied = "/v1/agent/connect/authorize", sorted(self._dc.denied)
        asked = [caller for caller in denied if caller not in self._refused[view]] or denied[-1:]
        permitted, end = set(), self._dc.clock.now + seconds
        for caller in (FRIEND, *asked):
            body = {"Target": "db", "ClientCertURI": f"spiffe://{self._dc.trust_domain}/ns/default/dc/dc1/svc/{caller}"}
            if not (result := await self._read("db", view, max(end - self._dc.clock.now, 0.1), body)):
                return
            permitted |= {caller} if result["Authorized"] else set()
        self._note_callers(view, permitted, asked)
        self._shown[view] = permitted

    async def resolve(self, service: str, seconds: float) -> set[str] | None:
        """Return the addresses of a service; None if there is no response in time."""
        resolver = _Resolver()
        port = await self._dc.cluster.client.datagrams("udp:0", resolver)
        assert isinstance(port, DatagramPort)
        question = message.Question(message.make_name(f"{service}.service.consul"), message.A)
        port.write(message.encode(message.Message(id=1, questions=[question])), (self._dc.client.address, 8600))
        try:
            response = message.decode(await resolver.received.addTimeout(seconds, self._dc.clock))
        except DeferredTimeout:
            return None
        finally:
            port.stopListening()
        addresses = {".".join(map(str, bytes(record.data[0]))) for record in response.answer}  # type: ignore[arg-type]
        if addresses and self.is_restarted:
            self.require("only_cached_reads_use_stored_data", self._dc.has_dns_cache, "DNS answers without use_cache")
        return addresses

    async def _ask_dns(self, seconds: float) -> None:
        if (addresses := await self.resolve("api", seconds)) is not None:
            self._note_token("DNS", "dns", is_accepted=bool(addresses))
            self._check_instances("DNS", addresses)
            self._shown["DNS"] = addresses

    async def _ask_dns_for_old_service(self, seconds: float) -> None:
        """Ask for a service of the first cluster. Later ones are not asked, so they cannot replace the stored item."""
        if (self._dc.generation == 1 or self.is_restarted) and await self.resolve("only1", seconds):
            self._check_generation("DNS", "only1", 1)

    async def _read_uncached(self, name: str, target: str) -> None:
        response = await self.send(SECRETS[name], target, _UNCACHED_SECONDS)
        holds = self.has_leader or response is None or response.status != 200
        self.require("only_cached_reads_use_stored_data", holds, f"{target} succeeds without a leader")

    def _start(self, request: Coroutine[Any, Any, None]) -> Deferred[None]:
        return Deferred.fromCoroutine(request).addErrback(self._failed)

    def send_uncached_reads(self) -> None:
        """Start reads that must fail while there is no leader."""
        for name, target in _UNCACHED_READS:
            self._start(self._read_uncached(name, target))

    def look(self, seconds: float) -> None:
        """Use each view of HTTP and DNS once, and wait for the responses for so many seconds."""
        self._shown = {}
        requests = [self._read_roots(seconds), self._ask_dns(seconds), self._ask_dns_for_old_service(seconds)]
        requests += [self._read_leaf(name, seconds) for name in self._dc.proxies if name != "db"]
        requests.append(self._authorize(seconds))
        self._dc.cluster.result(DeferredList([self._start(request) for request in requests]))

    # ---- comparing with the servers ----

    def differences(self, without: Iterable[str] = ()) -> list[str]:
        """
        Compare the Envoys and the last L{look} with the servers' data.

        @param without: leave out the views that have one of these words in their names.
        """
        dc, shown = self._dc, dict(self._shown)
        expected: dict[str, object] = {"the roots": dc.trust_domain, "/v1/agent/connect/authorize": {FRIEND}}
        expected["DNS"] = set() if "dns" in dc.revoked else set(dc.instances)
        for name in dc.proxies:
            envoy, view = self.envoys[name], f"the Envoy of {name}"
            shown[view] = envoy.listens and envoy.certificate and _read_leaf(envoy.certificate)[0]
            shown[view] = "refused" if envoy.is_refused else shown[view]
            expected[view] = "refused" if name in dc.revoked else dc.trust_domain
            if name != "db":
                expected[f"/v1/agent/connect/ca/leaf/{name}"] = expected[view]
        shown["the callers of db"] = self.envoys["db"].permitted(dc.allowed | dc.denied)
        shown["the upstream of web"] = self.envoys["web"].instances
        expected |= {"the callers of db": dc.allowed, "the upstream of web": set(dc.instances)}
        return [
            f"{view}: {_text(shown.get(view))}, not {_text(value)}"
            for view, value in expected.items()
            if shown.get(view) != value and not any(word in view.lower() for word in without)
        ]


def _text(value: object) -> str:
    return str(sorted(value)) if isinstance(value, set) else str(value or "nothing")
