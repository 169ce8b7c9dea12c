"""
Takes a secured federation with the mesh through 25 years, by steps of its clocks. No operator does anything.

Each round goes to the next end of a certificate, switches machines off for a while, or lets clocks jump. The steps stop
before each replacement of a root, so that the world can watch it. An unexpected error in the log is a failure.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from random import Random

from cryptography import x509

from simulation.failure_report import logged_failures
from simulation.invariants import InvariantViolated
from simulation.members import datacenter_of
from simulation.outages.datacenter import choose
from simulation.secured.deployment import DATACENTERS, DAY, SecuredDeployment, TimeIsUp, secured_of
from simulation.years.proxies import verification_error
from simulation.years.users import FederationUsers
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import MemoryAgent

HOUR, YEAR = 3600.0, 365 * DAY
#: The length of a world.
YEARS = 25.0
#: The weights of rounds, and of the machines that are off.
ROUNDS = {"next_end": 12.0, "absence": 2.0, "shutdown": 0.3, "jump_of_all": 2.0, "jump_of_one": 2.0, "wrong_year": 0.5}
GROUPS = {"client": 1.0, "server": 1.0, "datacenter": 1.0}
#: The ranges of seconds for an absence, for a shutdown of all machines, and for a jump of clocks.
ABSENCES = ((HOUR, 12 * HOUR), (7 * DAY, 25 * DAY), (31 * DAY, 70 * DAY))
SHUTDOWNS = (*ABSENCES, (200 * DAY, 1.5 * YEAR))
JUMPS = ((3.0, 50.0), (HOUR, 12 * HOUR), (DAY, 12 * DAY))
#: The years by which a clock may be wrong for a minute.
WRONG_YEARS = (-30.0, -9.0, -1.1, 1.1, 9.0, 30.0)
#: The roots are replaced so long before their ends, as the manual says.
MESH_ROOT_SECONDS, AGENTS_ROOT_SECONDS = 2 * YEAR, 5 * YEAR
#: The weights of the writes after which the leader that replaces the mesh's root is killed; 0 is for none.
INTERRUPTIONS = {"0": 1.0, "1": 1.0, "2": 1.0}
#: After so many steps of 16 days, no replaced root is trusted, also if another one is replaced on the way.
OUTLASTING_STEPS = 10
#: All must work so many seconds after a step or the end of a fault, and the doctor's findings end so much later.
RECOVERY_SECONDS, FINDINGS_SECONDS = 120.0, 90.0


def _end_of(pem: str) -> float:
    return x509.load_pem_x509_certificate(pem.encode()).not_valid_after_utc.timestamp()


class YearsWorld:
    """
    @ivar faults: the deployment, which describes its layout.
    @ivar transcript: what happened.
    @ivar checked: how often each rule applied, and each kind of round.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "years"
    _users: FederationUsers

    def __init__(self, seed: int, servers: int | None = None, first_rounds: Sequence[str] = ()) -> None:
        """
        Create the machines.

        @param servers: in each datacenter, or None to let the seed choose.
        @param first_rounds: the names of the rounds before those that the seed chooses.
        """
        self._first_rounds = first_rounds
        self._rng = Random(f"years {seed}")
        deployment = self._deployment = self.faults = SecuredDeployment(seed, servers)
        self.seed, self.size, self.histories_checked = seed, len(deployment.cluster.servers), 0
        self.clock, self.transcript, self.checked = deployment.clock, deployment.transcript, deployment.checked

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: stop soon after this time.
        @raise InvariantViolated: an invariant was violated.
        """
        deployment = self._deployment
        deployment.until = until or deployment.until
        with logged_failures(deployment.failed), suppress(TimeIsUp):
            try:
                deployment.cluster.start()
            except TimeoutError as error:
                raise InvariantViolated("cluster_starts", str(error)) from None
            self._users = FederationUsers(deployment)
            self._check()
            for name in ("next_end", *self._first_rounds):  # no clock is set to a time before the founding
                self._round(name)
            while deployment.skipped < YEARS * YEAR:
                self._round(choose(self._rng, ROUNDS))

    def _round(self, name: str) -> None:
        deployment = self._deployment
        deployment.trace(name)
        self.checked[name] += 1
        getattr(self, f"_{name}")()
        if self._seconds_until_new_root() <= HOUR + 1:
            self._watch_replacements()

    def _check(self) -> None:
        """Require that all works soon at the usable agents. If none is absent, the doctor must then find nothing."""
        deployment, users = self._deployment, self._users
        deployment.eventually("users_succeed", RECOVERY_SECONDS, users.problem)
        if not deployment.absent:
            self._eventually("doctor_is_healthy", FINDINGS_SECONDS, users.any_finding)

    def _eventually(self, rule: str, seconds: float, problem: Callable[[], str]) -> None:
        """Like L{SecuredDeployment.eventually}, with longer pauses, since a diagnosis is expensive."""

        def then_pause() -> str:
            if text := problem():
                self._deployment.advance(4.0)
            return text

        self._deployment.eventually(rule, seconds, then_pause)

    # ---- time ----

    def _agents_roots(self, dc: str) -> tuple[str, ...]:
        """Return the roots that the client agent of a datacenter trusts, the active one last."""
        secured = secured_of(self._deployment.of_datacenter(dc)[-1])
        return () if secured is None else secured.trust.roots

    def _replacements(self) -> dict[str, float]:
        """Return the times of day at which the active roots must be replaced: "mesh", and those of the datacenters."""
        times = {
            dc: _end_of(roots[-1]) - AGENTS_ROOT_SECONDS for dc in DATACENTERS if (roots := self._agents_roots(dc))
        }
        return times | {"mesh": min(_end_of(one.active_root) for one in self._users.sidecars) - MESH_ROOT_SECONDS}

    def _seconds_until_new_root(self) -> float:
        return min(self._replacements().values()) - self._deployment.now_utc()

    def _seconds_until_end(self) -> float:
        """Return how long the first certificate of a usable agent lasts. Those of services end before it."""
        credentials = filter(None, map(secured_of, self._deployment.usable()))
        return min(one.certificate.not_valid_after_utc.timestamp() for one in credentials) - self._deployment.now_utc()

    def _step(self, seconds: float) -> None:
        self._deployment.step_clocks(seconds / DAY)

    def _before_new_root(self, seconds: float) -> float:
        """Shorten a step, so that it ends an hour before the next replacement of a root."""
        return min(seconds, max(self._seconds_until_new_root() - HOUR, 0.0))

    def _wait_for_renewals(self) -> None:
        def problem() -> str:
            days = self._seconds_until_end() / DAY
            return f"the certificate of an agent has {days:.1f} days" if days < 19 else ""

        self._deployment.eventually("certificates_are_renewed", RECOVERY_SECONDS, problem)

    # ---- rounds ----

    def _next_end(self) -> None:
        """Go nearly to the end of the first certificate of an agent. A token that ends on the way must be refused."""
        deployment = self._deployment
        agent = self._rng.choice(deployment.members)
        token = deployment.ask(agent, "PUT", "/v1/acl/token", {"ExpirationTTL": "1h", "Local": True})["SecretID"]
        seconds = self._before_new_root(self._seconds_until_end() - self._rng.uniform(HOUR, DAY))
        self._step(seconds)
        self._wait_for_renewals()
        self._check()
        if seconds > HOUR:
            response: Response = agent.ask("GET", "/v1/acl/token/self", b"", {"X-Consul-Token": token})
            deployment.require("tokens_end", response.status == 403, f"{agent.name} accepts a token after its end")

    def _absence(self) -> None:
        """Switch some machines off while the others go on. A root may be replaced meanwhile."""
        deployment, rng = self._deployment, self._rng
        group = choose(rng, GROUPS)
        agents = [rng.choice([one for one in deployment.members if one.is_server == (group == "server")])]
        if group == "datacenter":
            agents = deployment.of_datacenter(datacenter_of(agents[0]))
        end = deployment.skipped + rng.uniform(*rng.choice(ABSENCES))
        self._switch_off(agents)
        while deployment.skipped < end - 1:
            self._step(min(end - deployment.skipped, self._seconds_until_end() - HOUR))
            self._wait_for_renewals()
            self._check()
        self._switch_on()

    def _shutdown(self) -> None:
        """Switch all machines off."""
        seconds = self._before_new_root(self._rng.uniform(*self._rng.choice(SHUTDOWNS)))
        self._switch_off(self._deployment.members)
        self._step(seconds)
        self._switch_on()

    def _switch_off(self, agents: list[MemoryAgent]) -> None:
        self._deployment.trace(f"off: {', '.join(agent.name for agent in agents)}")
        self._deployment.absent = list(agents)
        for agent in agents:
            agent.kill(silent=self._rng.random() < 0.5, loses=self._rng)
        for sidecar in self._users.sidecars:
            if sidecar.agent in agents:
                sidecar.reconnect()

    def _switch_on(self) -> None:
        deployment = self._deployment
        for agent in self._rng.sample(deployment.absent, len(deployment.absent)):
            agent.start()
            deployment.advance(self._rng.choice((0.0, 0.0, 2.0)))
        deployment.absent = []
        self._check()
        self._wait_for_renewals()

    def _jump(self) -> float:
        return self._rng.choice((-1, 1)) * self._rng.uniform(*self._rng.choice(JUMPS))

    def _jump_of_all(self) -> None:
        """Set all clocks."""
        self._step(self._before_new_root(self._jump()))
        self._check()
        self._wait_for_renewals()

    def _jump_of_one(self) -> None:
        """Set one clock wrong, and then right. Only an operator can do the second, so the doctor must ask for it."""
        deployment, users = self._deployment, self._users
        agent, seconds = self._rng.choice(deployment.members), self._jump()
        deployment.trace(f"the clock of {agent.name} is set by {seconds:.0f} s")
        agent.wall_offset += seconds
        *servers, witness = deployment.of_datacenter(datacenter_of(agent))
        named = agent if len(servers) > 1 else witness  # of two clocks, nobody knows which one is wrong

        def unnamed() -> str:
            found = users.findings(witness)
            return "" if named.name in found.get("clock-skew", "") else f"{witness.name} finds {found}"

        self._eventually("wrong_clocks_are_named", FINDINGS_SECONDS, unnamed)
        deployment.advance(self._rng.choice((0.0, 40.0)))
        if abs(seconds) < HOUR:
            deployment.eventually("users_succeed", RECOVERY_SECONDS, users.problem)
        else:
            users.problem()  # certificates are signed meanwhile
        self._step(0.0)
        self._check()
        self._wait_for_renewals()

    def _wrong_year(self) -> None:
        """Let a leader's clock, or all clocks, be wrong by years for a minute. Old roots must leave in due time."""
        deployment, rng = self._deployment, self._rng
        self._outlast_old_roots()
        leader, before = deployment.cluster.leader(rng.choice(DATACENTERS)), self._trusted_roots()
        assert leader is not None
        for years in rng.sample(WRONG_YEARS, 2):  # the second error meets the waits that the first has begun
            agents = rng.choice(([leader], deployment.members))
            deployment.trace(f"wrong by {years} years: {', '.join(agent.name for agent in agents)}")
            for agent in agents:
                agent.wall_offset += years * YEAR
            deployment.advance(61.0)
            self._step(0.0)
            self._check()
            after = self._trusted_roots()
            lost = [name for name in before if before[name] - after[name]]
            deployment.require("waits_are_not_shortened", not lost, f"a root of {lost} is no longer trusted")
            before = after
        self._wait_for_renewals()
        self._outlast_old_roots()

    # ---- the replacement of roots ----

    def _trusted_roots(self) -> dict[str, set[str]]:
        """Return the roots of the mesh, and those of each datacenter's agents."""
        mesh = {root for sidecar in self._users.sidecars for root in sidecar.roots}
        return {"mesh": mesh} | {dc: set(self._agents_roots(dc)) for dc in DATACENTERS}

    def _outlast_old_roots(self) -> None:
        """Let time pass as on machines that are often suspended, until only the active roots are trusted."""
        for _ in range(OUTLASTING_STEPS):
            if not (kept := [name for name, roots in self._trusted_roots().items() if len(roots) > 1]):
                break
            self._step(16 * DAY)
            self._deployment.advance(61.0)
        self._deployment.require("old_roots_are_removed", not kept, f"{kept} still trust an old root")
        self._check()

    def _watch_replacements(self) -> None:
        """Step past the time for new roots. Each sidecar must accept all certificates of services at all times."""
        deployment, users = self._deployment, self._users
        old_roots, chains = users.sidecars[0].roots, [sidecar.chain for sidecar in users.sidecars]
        self._step(2 * HOUR)
        later = deployment.now_utc() + HOUR
        earlier = [chain for chain in chains if not verification_error(chain, old_roots, later)]
        due = [name for name, time in self._replacements().items() if time <= deployment.now_utc()]

        def problem() -> str:
            distrust = users.distrust(earlier, ending=set(chains) - set(earlier))
            deployment.require("sidecars_trust_each_other", not distrust, distrust)
            late = [name for name, time in self._replacements().items() if time <= deployment.now_utc()]
            if "mesh" in due and not late:
                late = [f"the certificate at {one.agent.name}" for one in users.sidecars if one.chain in earlier]
            return f"not replaced: {', '.join(late)}" if late else ""

        if "mesh" in due and (writes := int(choose(self._rng, INTERRUPTIONS))):
            self._interrupt_leader(writes)
        deployment.eventually("roots_are_replaced", RECOVERY_SECONDS, problem)
        for name in due:
            self.checked[f"new root of {name}"] += 1
        for sidecar in users.sidecars:
            error = verification_error(sidecar.chain, old_roots, deployment.now_utc())
            deployment.require("roots_are_cross_signed", not error, f"the earlier roots refuse a certificate: {error}")
        self._check()
        if due:  # the clocks were ahead
            self._step(-self._rng.uniform(*self._rng.choice(JUMPS[1:])))
            self._check()
            self._outlast_old_roots()

    def _interrupt_leader(self, writes: int) -> None:
        """Restart the primary's leader when it has applied one or two of the three writes for a new root."""
        deployment = self._deployment
        leader = deployment.cluster.leader()
        assert leader is not None and leader.agent is not None
        tables = leader.agent.server.store.tables
        table = tables.ca_roots if writes == 1 else tables.ca_builtin
        before = dict(table.rows)
        with suppress(TimeoutError):  # the rule for the replacement reports that
            deployment.cluster.until(lambda: table.rows != before, RECOVERY_SECONDS)
            self.checked["interruptions"] += 1
        self._switch_off([leader])
        leader.start()
        deployment.absent = []
