"""
Takes a secured cluster through two years, by steps of its clocks.

Each round is a time without faults, a restart, or an absence that is longer than a certificate's life. In some worlds,
an operator also rotates keys and replaces agents. No operator ever repairs anything. An unexpected error in the log is
a failure.
"""

from contextlib import suppress
from random import Random

from simulation.doctor.rules import DoctorRules
from simulation.failure_report import logged_failures
from simulation.invariants import InvariantViolated
from simulation.members import datacenter_of
from simulation.outages.datacenter import choose
from simulation.secured.deployment import DATACENTERS, DAY, SecuredDeployment, TimeIsUp, secured_of
from simulation.secured.observers import HandshakeObserver, LogObserver
from simulation.secured.operator import SecuredOperator
from txconsul.testing.memory_agent import MemoryAgent

#: The length of a world.
DAYS = 730.0
#: The share of worlds with an operator.
OPERATOR_SHARE = 0.5
#: The weights of rounds, of the agents that a fault concerns, of restarts, and of the ways to be absent.
ROUNDS = {"calm": 2.0, "restart": 2.0, "absence": 4.0}
GROUPS = {"client": 1.0, "server": 1.5, "datacenter": 1.5, "everything": 1.5}
RESTARTS = {"stop": 1.0, "kill": 1.0, "power_failure": 1.0}
ABSENCES = {"off": 3.0, "suspended": 1.0, "cut_off": 1.0}
#: The weights of what the operator does before a round, and during an absence.
OPERATIONS = {"": 3.0, "rotate_gossip_keys": 1.0, "rotate_authority": 1.0, "replace_client": 0.5, "replace_server": 0.5}
OPERATIONS_IN_ABSENCE = {"": 1.0, "rotate_gossip_keys": 1.0, "rotate_authority": 1.0}
#: With an operator, the share of faults that begin in the middle of rotations.
INTERRUPTED_SHARE = 0.3
#: The share of absences at whose end the other agents are off too.
BLACKOUT_SHARE = 0.25
#: The days of an absence. While some agents run, time passes in steps that their certificates outlast.
ABSENCE_DAYS, ABSENCE_OF_ALL_DAYS = (31.0, 70.0), (31.0, 200.0)
#: A running agent must renew a certificate before it has only so many days left, and within so many seconds.
RENEWED_DAYS, RENEWAL_SECONDS = 19.0, 30.0
#: All must work so many seconds after a fault's end, and the other agents so long after its beginning.
RECOVERY_SECONDS = 90.0


class SecuredWorld:
    """
    @ivar faults: the deployment, which describes its layout.
    @ivar transcript: what happened.
    @ivar checked: how often each rule applied.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "secured"

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """@param servers: in each datacenter, or None to let the seed choose."""
        rng = self._rng = Random(f"secured {seed}")
        deployment = self._deployment = self.faults = SecuredDeployment(seed, servers)
        self.seed, self.size, self.histories_checked = seed, len(deployment.cluster.servers), 0
        self.clock, self.transcript, self.checked = deployment.clock, deployment.transcript, deployment.checked
        self._handshakes, self._log = HandshakeObserver(deployment), LogObserver(deployment)
        self._has_operator = rng.random() < OPERATOR_SHARE
        self._operator = SecuredOperator(deployment, self._handshakes, rng)

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: stop soon after this time.
        @raise InvariantViolated: an invariant was violated.
        """
        deployment = self._deployment
        deployment.until = until or deployment.until
        with (
            logged_failures(deployment.failed),
            self._handshakes.observing(),
            self._log.observing(),
            suppress(TimeIsUp),
        ):
            try:
                deployment.cluster.start()
            except TimeoutError as error:
                raise InvariantViolated("cluster_starts", str(error)) from None
            self._recover()
            while deployment.skipped < DAYS * DAY:
                self._handshakes.copy(self._rng.choice(deployment.members))
                self._operate(OPERATIONS)
                getattr(self, f"_{choose(self._rng, ROUNDS)}")()
                self._handshakes.present_copies()
                deployment.advance(1.0)
            self._log.check()
            cluster = deployment.cluster
            DoctorRules(cluster, cluster.management_token, lambda: deployment.members).check_findings_end()
            deployment.advance(0)

    def _operate(self, operations: dict[str, float]) -> None:
        if self._has_operator and self._deployment.working() and (name := choose(self._rng, operations)):
            getattr(self._operator, name)()
            self._log.collect()

    def _recover(self, rule: str = "cluster_recovers") -> None:
        """Require that the usable agents work soon. From then on, no request may fail there."""
        deployment = self._deployment
        deployment.eventually(rule, RECOVERY_SECONDS, deployment.problem)
        if not any(agent.is_server for agent in deployment.absent if datacenter_of(agent) in deployment.working()):
            deployment.steady = deployment.usable()
        self._log.collect()

    # ---- rounds ----

    def _calm(self, days_max: float = DAYS) -> None:
        """Step the clocks, nearly to the end of the first certificate of a usable agent, and wait for the renewals."""
        deployment = self._deployment

        def days_left() -> dict[str, float]:
            agents = {agent.name: secured_of(agent) for agent in deployment.usable()}
            ends = {name: one.certificate.not_valid_after_utc.timestamp() for name, one in agents.items() if one}
            return {name: (end - deployment.now_utc()) / DAY for name, end in ends.items()}

        def problem() -> str:
            return ", ".join(f"{name} has {days:.1f} days" for name, days in days_left().items() if days < RENEWED_DAYS)

        deployment.step_clocks(min(days_max, min(days_left().values()) - self._rng.uniform(0.1, 6.0)))
        deployment.eventually("certificates_are_renewed", RENEWAL_SECONDS, problem)
        deployment.advance(2.0)

    def _restart(self) -> None:
        deployment, rng = self._deployment, self._rng
        agents = self._begin_fault()
        self._stop(agents)
        deployment.advance(rng.choice((0.0, 3.0, 20.0)))
        self._start(agents)
        self._end_fault()

    def _absence(self) -> None:
        deployment, rng = self._deployment, self._rng
        agents, way = self._begin_fault(), choose(rng, ABSENCES)
        if way == "cut_off" and not deployment.present:
            way = "off"
        deployment.trace(way)
        self._begin_absence(agents, way)
        deployment.advance(1.0)
        if deployment.usable():
            self._go_on_without_absent()
        else:
            deployment.step_clocks(rng.uniform(*ABSENCE_OF_ALL_DAYS))
        deployment.steady, stopped = [], list(agents) if way == "off" else []
        if deployment.present and rng.random() < BLACKOUT_SHARE:
            stopped += deployment.present
            self._stop(deployment.present)
            deployment.step_clocks(rng.uniform(*ABSENCE_DAYS))
        deployment.suspended = []
        deployment.cluster.mend()
        self._start(stopped)
        while any(agent.is_paused for agent in agents):
            deployment.advance(1.0)
        self._end_fault()

    def _begin_absence(self, agents: list[MemoryAgent], way: str, how_stopped: str = "") -> None:
        deployment = self._deployment
        if way == "off":
            self._stop(agents, how_stopped)
        elif way == "suspended":
            deployment.suspended = agents
        else:
            deployment.cluster.part([agent.name for agent in agents], [agent.name for agent in deployment.present])

    def _go_on_without_absent(self) -> None:
        deployment = self._deployment
        deployment.eventually(
            "others_go_on",
            RECOVERY_SECONDS,
            lambda: "" if deployment.has_noticed_absence() else "no failure is noticed",
        )
        self._recover("others_go_on")
        end = deployment.skipped + self._rng.uniform(*ABSENCE_DAYS) * DAY
        while deployment.skipped < end - 1:
            self._operate(OPERATIONS_IN_ABSENCE)
            self._calm((end - deployment.skipped) / DAY)

    # ---- faults ----

    def _begin_fault(self) -> list[MemoryAgent]:
        """Choose the agents that a fault concerns. Only that of a client agent must not disturb the others."""
        deployment, rng = self._deployment, self._rng
        if self._has_operator and rng.random() < INTERRUPTED_SHARE:
            self._begin_rotations()
        group = choose(rng, GROUPS)
        if group == "everything":
            agents = list(deployment.members)
        elif group == "datacenter":
            agents = deployment.of_datacenter(rng.choice(DATACENTERS))
        else:
            agents = [rng.choice([one for one in deployment.members if one.is_server == (group == "server")])]
        deployment.absent = agents
        deployment.steady = deployment.usable() if group == "client" else []
        deployment.trace(f"a fault of {', '.join(agent.name for agent in agents)} begins")
        return agents

    def _begin_rotations(self) -> None:
        rng = self._rng
        if rng.random() < 0.6:
            self._operator.begin_key_rotation()
        for dc in rng.sample(DATACENTERS, rng.randrange(3)):
            self._operator.begin_root_rotation(dc)
        self._deployment.advance(rng.choice((0.0, rng.uniform(0, 12))))

    def _end_fault(self) -> None:
        deployment = self._deployment
        deployment.trace("the fault ends")
        deployment.absent = []
        self._recover()
        self._operator.wait_for_keys()
        self._calm(0.0)

    def _stop(self, agents: list[MemoryAgent], how: str = "") -> None:
        deployment, how = self._deployment, how or choose(self._rng, RESTARTS)
        deployment.trace(how)
        if how == "stop":
            stopping = [agent.stop() for agent in agents]
            deployment.eventually("agents_stop", 60.0, lambda: "one still runs" * any(one.is_up for one in agents))
            assert all(stopped.called for stopped in stopping)
        for agent in agents:
            agent.kill(silent=how == "power_failure", loses=self._rng)

    def _start(self, agents: list[MemoryAgent]) -> None:
        for agent in self._rng.sample(agents, len(agents)):
            agent.start()
            self._deployment.advance(self._rng.choice((0.0, 0.0, 2.0)))
            self._handshakes.present_copies()  # a server may have no state yet
