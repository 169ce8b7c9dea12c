"""
Simulates a client agent whose machine restarts while the servers do not work.

A world has a few rounds: changes, an outage with restarts, and the servers' return. The machine checks the rules about
single responses. An unexpected error in the log is a failure.
"""

import re
from collections.abc import Callable, Iterable
from random import Random

from twisted.internet.defer import Deferred
from twisted.logger import LogEvent, formatEvent, globalLogPublisher
from twisted.python.failure import Failure

from simulation.agents import TOKEN
from simulation.doctor.rules import DoctorRules
from simulation.failure_report import Transcript, as_violation, logged_failures
from simulation.invariants import InvariantViolated
from simulation.outages import files
from simulation.outages.datacenter import (
    EXPIRING,
    HOUR,
    JOB_SECRET,
    LEAF_SECONDS,
    RECOVERY_TOKEN,
    OutageDatacenter,
    choose,
)
from simulation.outages.machine import SimulatedMachine
from simulation.outages.programs import FOLDER, KEYS, PROGRAMS, ProgramRead, SimulatedPrograms, reads_of
from txconsul.agent.cache.leaves.leaf_certificates import IN_USE_SECONDS
from txconsul.agent.stored import cleanup
from txconsul.net.http_client.http1 import Response
from txconsul.testing.memory_agent import MemoryAgent

#: The weights of what happens before an outage, of the disk's state meanwhile, of outages, and of restarts.
CHANGES = {"deny": 4.0, "revoke": 3.0, "churn": 1.5, "deregister": 1.0, "idle": 1.0}
DISKS = {"good": 4.0, "full": 1.5, "hanging": 1.5}
OUTAGES = {"down": 4.0, "silent": 3.0, "leaderless": 4.0, "replaced": 1.5, "cannot_sign": 1.5}
RESTARTS = {"power_failure": 3.0, "kill": 1.0, "stop": 1.0}
#: The weights of what the certificate authority replaces before an outage, and the most seconds between the two.
KEY_CHANGES = {"nothing": 3.0, "root": 1.0, "intermediate": 1.0}
KEY_CHANGE_SECONDS = (0.0, 0.05, 0.5, 5.0, 35.0)
#: Certificates are replaced so long after a new key.
RENEWED_SECONDS = 31.0
#: The outages that have their own restarts and their own end.
WHOLE_ROUNDS = ("replaced", "cannot_sign")
#: The share of outages that begin, with a power failure, as soon as the agent shows a denial.
SUDDEN_SHARE = 0.5
#: The share of those without a leader whose remaining server lacks that denial.
BEHIND_SHARE = 0.6
#: The share of outages that follow one beyond a short maximum age.
OUTLASTING_SHARE = 0.5
#: The shares of restarts with damaged files, with a step of the clock, and with a disk that still hangs or is full.
DAMAGE_SHARE, STEP_SHARE, LASTING_SHARE = 0.15, 0.3, 0.3
#: The steps of the clock while the machine is off. One forwards is the same as a long time without power.
STEPS = (-24 * HOUR, -20.0, 600.0, 3 * HOUR, 30 * HOUR, 80 * HOUR, 80 * HOUR)
#: The share of worlds in which the storing is switched off at last.
SWITCHED_OFF_SHARE = 0.1
#: The share of worlds whose agent at last keeps running during an outage, and the weights of that outage.
RUNNING_SHARE, RUNNING_OUTAGES = 0.5, {"down": 1.0, "silent": 1.0}
#: The share of worlds with a round for unregistered programs. In it, the shares of restarts while the servers work,
#: and of power failures as soon as a program sees a deletion; and the weights of its outage.
PROGRAMS_SHARE, UPGRADE_SHARE, SEEN_SHARE = 0.5, 0.6, 0.3
PROGRAM_OUTAGES = {"down": 1.0, "silent": 1.0, "leaderless": 1.0}
#: How long an application waits for its agent during an outage.
PATIENT_SECONDS = 120.0
#: Stored data must be in use so long after the start: two seconds for the servers, and some for Envoy to connect.
STORED_SECONDS = 3.5
#: The agent must be current so long after the servers' return: ten seconds, and the spread of a small cluster.
RETURN_SECONDS = 10.1
#: A denial must reach Envoy in this time: a second for the disk, and the pause between two updates.
DENIAL_SECONDS = 1.5
#: All is on a good disk so long after a change; and after the disk was full.
WRITTEN_SECONDS, REWRITTEN_SECONDS = 8.0, 14.0
#: How long it may take with another cluster, which the agent has to find, and which first refuses its certificate.
REPLACED_SECONDS = 45.0
#: How long the agent may need to notice that its server is cut off.
CUT_OFF_SECONDS = 60.0
#: How long the agent may wait before it asks again for a certificate that was refused.
SIGNING_SECONDS = 120.0


class _TimeIsUp(Exception):
    """The simulation was to stop at this time."""


class OutagesWorld:
    """
    @ivar faults: the datacenter, which describes its settings.
    @ivar transcript: what happened.
    @ivar histories_checked: always 0, since there are no histories.
    """

    kind = "outages"

    def __init__(self, seed: int, servers: int | None = None) -> None:
        """@param servers: the number of servers, or None to let the seed choose."""
        self._rng = Random(f"outages {seed}")
        self._keys_rng = Random(f"keys of outages {seed}")
        self._running_rng = Random(f"running in outages {seed}")
        self._programs_rng = Random(f"programs in outages {seed}")
        self.seed = seed
        self.transcript = Transcript()
        self.histories_checked = 0
        dc = self._dc = self.faults = OutageDatacenter(seed, servers, self._trace)
        self.machine = SimulatedMachine(dc, self._trace, self._on_failure)
        self.clock = dc.clock
        self.size = len(dc.cluster.servers)
        self._violation: InvariantViolated | None = None
        self._until = float("inf")
        self._returned_at = -float("inf")
        self._has_new_key = False
        self._log: list[str] = []
        #: Whether the disk must have all that the servers have.
        self._is_stored = False

    def run(self, until: float | None = None) -> None:
        """
        Run the simulation.

        @param until: stop soon after this time.
        @raise InvariantViolated: an invariant was violated.
        """
        self._until = until or self._until
        observer = self._on_log_event
        globalLogPublisher.addObserver(observer)  # type: ignore[arg-type]
        try:
            with logged_failures(self._on_failure):
                self._run()
        except _TimeIsUp:
            pass
        finally:
            globalLogPublisher.removeObserver(observer)  # type: ignore[arg-type]

    def start(self) -> None:
        """Start the servers and the agent."""
        self._dc.start_cluster()
        self._start_agent()
        self._catch_up(60.0)

    def _run(self) -> None:
        self.start()
        for _ in range(self._rng.choice((1, 2))):
            self._round()
        if self._dc.generation > 1:
            self._round("down")
        if self._dc.max_age > HOUR and self._programs_rng.random() < PROGRAMS_SHARE:
            self._round_with_programs()
        if self._rng.random() < SWITCHED_OFF_SHARE:
            self._switch_off()
        if self._dc.has_acls and self._dc.extends_tokens and self._running_rng.random() < RUNNING_SHARE:
            self._run_through_outage()
        self._advance(0)
        self._check_doctor()

    def _check_doctor(self) -> None:
        """Check that the doctor has no finding. This comes last, so that it changes nothing for the other rules."""
        self._remove_revoked_service()
        self._replace_dns_token()
        if any("Cannot renew a certificate: service=mailer" in line for line in self._log):
            self._advance(IN_USE_SECONDS)  # the certificate of a removed service counts as used for so long
        DoctorRules(self._dc.cluster, TOKEN).check_findings_end()

    def _replace_dns_token(self) -> None:
        """Replace the token for DNS if it was revoked or expires. Only an operator can do that."""
        dc = self._dc
        if "dns" in dc.revoked or dc.token_end < float("inf"):
            dc.client.ask("PUT", "/v1/agent/token/dns", {"Token": TOKEN}, {"X-Consul-Token": RECOVERY_TOKEN})
            for _ in range(2):  # after rare failures, only successful lookups show the doctor that they have ended
                dc.cluster.result(Deferred.fromCoroutine(self.machine.resolve("api", 1.0)))

    def _trace(self, line: str) -> None:
        self.transcript.add(self.clock.now, f"*> {line}")

    def _on_failure(self, reason: Failure) -> None:
        if self._violation is None:
            self._violation = as_violation(reason)
            self._trace(f"{self._violation.invariant} is violated")

    def _on_log_event(self, event: LogEvent) -> None:
        if event["log_level"].name != "debug":
            self._log.append(f"{event['log_level'].name} {formatEvent(event)}")

    def _advance(self, seconds: float) -> None:
        if self._violation is None:
            self.clock.advance(seconds)
        for agent in self._dc.cluster.agents.values():
            if agent.failure is not None:
                self.machine.require("agents_start", False, f"{agent.name} has ended: {agent.failure.value!r}")
        if self._violation is not None:
            raise self._violation
        if self.clock.now > self._until:
            raise _TimeIsUp

    def _require(self, rule: str, holds: object, text: str) -> None:
        self.machine.require(rule, holds, text)
        self._advance(0)

    def _wait(self, done: Callable[[], object], seconds: float) -> bool:
        """Advance the time until a condition holds, or for so many seconds. Return whether it holds."""
        end = self.clock.now + seconds
        while not done() and self.clock.now < end:
            self._advance(0.05)
        return bool(done())

    # ---- a round ----

    def _round(self, outage: str = "") -> None:
        dc, rng = self._dc, self._rng
        outage = outage or choose(rng, OUTAGES)
        outage = "down" if outage == "leaderless" and self.size == 1 else outage
        if outage in WHOLE_ROUNDS or rng.random() >= SUDDEN_SHARE:
            self._change()
            if outage == "cannot_sign":
                self._change_key()
            if outage in WHOLE_ROUNDS:
                getattr(self, f"_{outage}")()
                return
            if dc.max_age < HOUR and rng.random() < OUTLASTING_SHARE:
                self._outlast_maximum_age()
            self._change_key()
            self._begin_outage(outage)
            self._advance(rng.choice((0.0, 0.0, 2.0, 15.0)))
            self._end_agent(choose(rng, RESTARTS))
        else:
            self._fail_at_denial(outage)
        self._restart_without_servers()
        if rng.random() < 0.25:
            self._end_agent(choose(rng, RESTARTS))
            self._restart_without_servers()
        self._advance(rng.choice((0.0, 0.0, 5.0, 40.0)) * rng.random())
        self._end_outage(rng.choice((dc.deny, dc.revoke, dc.change_instances)))

    def _catch_up(self, seconds: float, since: float | None = None) -> None:
        """Require that all views are current after some seconds. A token may take its TTL longer to be refused."""
        dc, machine = self._dc, self.machine
        since = self.clock.now if since is None else since
        while True:
            waited = self.clock.now - since
            machine.look(1.0)
            if not (problems := self._differences()):
                break
            urgent = self._differences(dc.revoked if waited < seconds + dc.token_ttl else ())
            self._require("agents_catch_up", waited < seconds or not urgent, f"after {waited:.1f} s, {problems}")
            self._advance(min(1.0 + waited / 8, seconds - waited) if waited < seconds else 3.0)
        self._trace(f"the agent is current after {waited:.1f} s")
        machine.is_online, machine.generation = True, dc.generation

    def _differences(self, without: Iterable[str] = ()) -> list[str]:
        """The views that are not current, and the services that the catalog lacks."""
        problems = self.machine.differences(without)
        if not problems and self.machine.generation != self._dc.generation:
            node = self._dc.request("GET", f"/v1/catalog/node/{self._dc.client.name}").json() or {}
            ids = [id for name, id in self._dc.proxies.items() if name not in self._dc.revoked]
            problems = [f"the catalog lacks {id}" for id in ids if id not in node.get("Services", ())]
        return problems

    # ---- while the servers work ----

    def _break_disk(self, state: str = "") -> str:
        state = state or choose(self._rng, DISKS)
        self._trace(f"the disk is {state}")
        self._dc.disk.hangs, self._dc.disk.files.room = state == "hanging", 0 if state == "full" else None
        return state

    def _repair_disk(self) -> None:
        disk = self._dc.disk
        hung, disk.hangs, disk.files.room = disk.hangs, False, None
        if hung:
            self._advance(1.0)
            self.machine.on_disk_recovered()

    def _change(self, change: str = "", disk: str = "") -> None:
        """Make a change, and give the agent time to store it. By default, the seed chooses it and the disk's state."""
        dc, change = self._dc, change or choose(self._rng, CHANGES)
        if change in ("churn", "idle"):
            self._advance(REWRITTEN_SECONDS)
            getattr(self, f"_{change}")()
        state = self._break_disk(disk)
        if change == "deny":
            self._deny_promptly()
        elif change == "revoke":
            dc.revoke()
        elif change == "deregister":
            self._deregister_by_request()
        self._catch_up(RETURN_SECONDS)
        self._repair_disk()
        self._advance(WRITTEN_SECONDS if state == "good" else REWRITTEN_SECONDS)
        self._is_stored = True
        files.check_contents(dc, self._require)

    def _change_key(self) -> None:
        """Perhaps replace the root or the intermediate certificate, and stop at any moment of the renewals."""
        dc, rng = self._dc, self._keys_rng
        change = choose(rng, KEY_CHANGES)
        if change == "nothing":
            return
        self._has_new_key = True
        dc.change_root(is_external=change == "intermediate")
        if change == "intermediate":
            self._advance(RENEWED_SECONDS * rng.choice((1.0, 1.0, rng.random())))
            dc.change_intermediate()
        self._advance(rng.choice(KEY_CHANGE_SECONDS) * rng.random())

    def _deny_promptly(self) -> None:
        dc = self._dc
        self._advance(1.0)
        dc.deny()
        seconds = max(DENIAL_SECONDS, self._returned_at + RETURN_SECONDS - self.clock.now)  # it may only seem current
        is_applied = self._wait(lambda: not self.machine.envoys["db"].permitted(dc.denied), seconds)
        self._require("denials_are_prompt", is_applied, f"Envoy lacks a denial after {seconds:.1f} s")

    def _deregister(self) -> bool:
        """Remove C{mailer} from the configuration. Return whether it was there."""
        if self._dc.proxies.pop("mailer", None) is None:
            return False
        self._trace("mailer is deregistered")
        self.machine.stop_envoys("mailer")
        self._dc.configure_services()
        return True

    def _deregister_by_request(self) -> None:
        for id in ("mailer-sidecar-proxy", "mailer") if self._deregister() else ():
            self._dc.client.ask("PUT", f"/v1/agent/service/deregister/{id}", headers={"X-Consul-Token": TOKEN})

    def _remove_revoked_service(self) -> None:
        """A service without a valid token is a fault that only an operator can repair."""
        if "mailer" in self._dc.revoked:
            self._deregister_by_request()

    def _churn(self) -> None:
        since = self.clock.now
        for _ in range(6):
            self._dc.change_instances()
            self._advance(0.6)
        self._advance(3.0)
        files.check_churn_writes(self._dc, since, self._require)

    def _idle(self) -> None:
        if self._has_new_key:
            self._advance(SIGNING_SECONDS)  # for the renewals that the outage has delayed
        since, seconds = self.clock.now, 700.0 if self._rng.random() < 0.05 else 35.0
        self._trace(f"nothing changes for {seconds} s")
        self._advance(seconds)
        self.machine.look(1.0)
        self._advance(WRITTEN_SECONDS)
        files.check_idle_writes(self._dc, since, self._require)

    def _switch_off(self) -> None:
        self._end_agent("stop")
        self._trace("cache.persist is false")
        self._dc.client.configuration["cache"] = {"persist": False}
        self._start_agent()
        self._catch_up(RETURN_SECONDS)
        self._advance(WRITTEN_SECONDS)
        self._require("unused_files_are_deleted", not self._dc.disk.contents, "files stay without cache.persist")

    # ---- outages ----

    def _begin_outage(self, outage: str, survivor: MemoryAgent | None = None) -> None:
        """@param survivor: the server that remains without a leader; by default any follower."""
        dc, machine = self._dc, self.machine
        self._trace(f"the servers are {outage}")
        machine.is_online = machine.has_leader = False
        machine.last_contact = None if outage == "leaderless" else dc.time_of_day(dc.client)
        if outage == "silent":
            dc.cluster.part([dc.client.name], [server.name for server in dc.cluster.servers])
            return
        survivor = survivor or (self._any_follower() if outage == "leaderless" else None)
        for server in dc.cluster.servers:
            if server is not survivor:
                server.kill(silent=self._rng.random() < 0.3)
        dc.cluster.mend()

    def _any_follower(self) -> MemoryAgent:
        return self._rng.choice([server for server in self._dc.cluster.servers if not server.leads])

    def _prepare_return(self) -> None:
        """Repair the machine's disk and its clock."""
        self._repair_disk()
        self._dc.client.wall_offset = self._dc.true_offset
        self.machine.has_leader, self.machine.last_contact, self.machine.is_restarted = True, None, False

    def _end_outage(self, change: Callable[[], None]) -> None:
        """The servers return with a change. A short maximum age passes before that."""
        dc, machine = self._dc, self.machine
        if machine.is_restarted and dc.max_age < HOUR:
            self._advance(dc.max_age)
            if self._rng.random() < 0.5:
                machine.stop_envoys()
                machine.start_envoys()
                machine.look(STORED_SECONDS)
                self._advance(STORED_SECONDS)
        self._prepare_return()
        self._trace("the servers return")
        dc.restart_servers()
        dc.cluster.until(lambda: dc.cluster.leader() is not None, 120)
        since = self._returned_at = self.clock.now
        self._is_stored = False
        change()
        dc.cluster.mend()
        self._catch_up(RETURN_SECONDS, since)

    def _outlast_maximum_age(self) -> None:
        """The agent deletes its files during a long outage, and must store all again afterwards."""
        self._begin_outage("down")
        self._advance(self._dc.max_age + 5)
        self._end_outage(self._dc.deny)
        self._advance(WRITTEN_SECONDS)
        self._is_stored = True

    def _run_through_outage(self) -> None:
        """An application restarts during an outage. Its token must outlast the stored item, as without any."""
        dc, rng = self._dc, self._running_rng
        dc.create_job_token()
        self._advance(1.0)
        self._act_as_job("service/register")
        self._advance(WRITTEN_SECONDS)
        self._begin_outage(choose(rng, RUNNING_OUTAGES))
        self._advance(dc.token_ttl)
        for _ in range(3):
            self._act_as_job("check/pass/service:job")
            self._advance(1.0)
        if dc.max_age < HOUR and rng.random() < 0.5:
            self._advance(dc.max_age)
        for action in ("service/deregister/job", "service/register", "service/deregister/job"):
            self._act_as_job(action)
            self._advance(rng.choice((1.5, dc.token_ttl)))
        self.machine.look(STORED_SECONDS)
        refused = [problem for problem in self.machine.differences() if ": refused, not" in problem]
        self._require("confirmed_tokens_last", not refused, str(refused))
        self._end_outage(dc.change_instances)

    def _act_as_job(self, action: str) -> None:
        """Send a request with the token of C{job}, and require that it succeeds."""
        service = {"Name": "job", "Check": {"TTL": "1h", "Status": "passing"}}
        body = service if action == "service/register" else b""
        sent = self._dc.client.request("PUT", f"/v1/agent/{action}", body, {"X-Consul-Token": JOB_SECRET})
        responses: list[Response] = []
        sent.addCallbacks(responses.append, self._on_failure)
        self._require("confirmed_tokens_last", self._wait(lambda: responses, PATIENT_SECONDS), f"{action} hangs")
        self._require("confirmed_tokens_last", responses[0].status == 200, f"{action} gives {responses[0].text}")

    def _fail_at_denial(self, outage: str) -> None:
        """Begin an outage, and cut the machine's power, at the moment at which the agent shows a denial."""
        dc, machine = self._dc, self.machine
        self._advance(self._rng.choice((0.0, WRITTEN_SECONDS, WRITTEN_SECONDS)))
        self._change_key()
        self._break_disk()
        self._is_stored = False
        shown: Deferred[None] = Deferred()
        shown.addCallback(lambda _: self._end_agent("power_failure"))

        def on_denial() -> None:
            machine.on_denial = lambda: None
            self.clock.callLater(0, shown.callback, None)

        machine.look(1.0)  # so that earlier denials are known
        machine.on_denial = on_denial
        behind = self._any_follower() if outage == "leaderless" and self._rng.random() < BEHIND_SHARE else None
        if behind is not None:
            self._trace(f"{behind.name} is cut off")
            dc.cluster.part([behind.name], [name for name in dc.cluster.agents if name != behind.name])
        # Any server may resolve a token, so one that is behind undoes a revocation also without a restart.
        (dc.deny if behind else self._rng.choice((dc.deny, dc.revoke)))()
        deadline = self.clock.now + RETURN_SECONDS + (CUT_OFF_SECONDS if behind else dc.token_ttl)
        while not self._wait(lambda: shown.called, self._rng.choice((0.0, 0.5, dc.token_ttl / 3))):
            self._require("agents_catch_up", self.clock.now < deadline, "no view shows the denial")
            machine.look(1.5)
        self._begin_outage(outage, behind)

    def _replaced(self) -> None:
        """Another cluster takes the servers' addresses: while the machine is off, or while it runs on stored data."""
        dc = self._dc
        self._end_agent(choose(self._rng, RESTARTS))
        if self._rng.random() < 0.5:
            self._begin_outage("down")
            self._restart_without_servers()
            self._prepare_return()
        self._trace("the servers are replaced by another cluster")
        dc.start_cluster()
        self._is_stored = False
        if not dc.client.is_up:
            self._start_agent()
        self._catch_up(REPLACED_SECONDS)

    def _cannot_sign(self) -> None:
        """The agent restarts, perhaps without its files. Its Envoys must keep their certificates and get a denial."""
        dc, machine = self._dc, self.machine
        self._trace("the authority cannot sign")
        dc.set_signing(works=False)
        loses_files = not dc.has_auto_encrypt and self._rng.random() < 0.5
        self._end_agent("kill" if loses_files else choose(self._rng, RESTARTS))
        for name in dc.disk.contents if loses_files else ():
            dc.disk.overwrite(name, b"")
        self._start_agent()
        self._advance(self._rng.choice((0.0, 5.0)))
        dc.deny()
        dc.change_instances()
        ignored = ("/v1/", "dns", "the roots", "mailer")
        self._wait(lambda: not machine.differences(ignored), RETURN_SECONDS)
        self._require("proxies_need_no_signing", not machine.differences(ignored), str(machine.differences(ignored)))
        self._trace("the authority signs again")
        dc.set_signing(works=True)
        self._is_stored = False
        self._catch_up(SIGNING_SECONDS)

    # ---- unregistered programs ----

    def _round_with_programs(self) -> None:
        """Keys and a token are deleted, perhaps around a restart of the agent. Then it reboots in an outage."""
        dc, rng = self._dc, self._programs_rng
        programs = SimulatedPrograms(dc, self.machine, rng, self._trace)
        self._advance(1.0)
        self._run_programs(programs, PROGRAMS)
        since = self.clock.now
        self._run_programs(programs, [rng.choice(PROGRAMS)])
        written = sorted(programs.caller_files().intersection(name for at, name in dc.disk.writes if at > since))
        self._require("writes_are_rare", not written, f"a program's later run writes {written}")
        programs.delete_key()
        covered = [*PROGRAMS]
        if rng.random() < UPGRADE_SHARE:
            self._end_agent(choose(rng, RESTARTS))
            self._start_agent()
            self._catch_up(RETURN_SECONDS)
            covered = rng.sample(PROGRAMS, rng.choice((1, 2)))
            self._run_programs(programs, covered)
        programs.delete_token()
        programs.delete_key()
        self._advance(max(cleanup.RETURN_SECONDS, dc.token_ttl) + RETURN_SECONDS)
        programs.learn_all()
        covered = [name for name in covered if name not in programs.deleted]
        if covered and rng.random() < SEEN_SHARE:
            self._fail_at_deletion(programs, rng.choice(covered))
        outage = choose(rng, PROGRAM_OUTAGES)
        self._begin_outage("down" if outage == "leaderless" and self.size == 1 else outage)
        if dc.client.is_up:
            self._end_agent(choose(rng, RESTARTS))
        self.machine.is_restarted = self.machine.last_contact is not None
        self._start_agent()
        self._advance(rng.choice((0.5, cleanup.RETURN_SECONDS + 5)))
        for read in [read for name in rng.sample(PROGRAMS, len(PROGRAMS)) for read in reads_of(name)]:
            keys = programs.read(read)
            if read.program in covered and dc.extends_tokens:
                is_whole = keys is not None and (read.target != FOLDER or keys >= {*KEYS} - programs.deleted)
                self._require("stored_data_is_used", is_whole, f"{read} gives {keys}")
        self._end_outage(dc.change_instances)

    def _run_programs(self, programs: SimulatedPrograms, names: Iterable[str]) -> None:
        for name in names:
            programs.run(name)
        self._advance(WRITTEN_SECONDS)

    def _fail_at_deletion(self, programs: SimulatedPrograms, name: str) -> None:
        """Delete a key, and cut the machine's power at the moment at which a program sees that."""
        key, deadline = programs.delete_key(), self.clock.now + RETURN_SECONDS
        read = ProgramRead(name, self._programs_rng.choice((FOLDER, f"/v1/kv/{key}?kept")))
        while (keys := programs.read(read)) is None or key in keys:
            self._require("agents_catch_up", self.clock.now < deadline, f"{read} does not show the deletion")
        self._end_agent("power_failure")

    # ---- restarts ----

    def _end_agent(self, how: str) -> None:
        """Only a kill leaves the Envoys running."""
        dc = self._dc
        self._trace(f"the agent ends by a {how.replace('_', ' ')}")
        if how != "kill":
            self.machine.stop_envoys()
        if how == "stop":
            dc.cluster.result(dc.client.stop())
        dc.client.kill(silent=how == "power_failure", loses=self._rng)
        self.machine.on_agent_ended()

    def _start_agent(self) -> None:
        self._trace("the agent starts")
        self._log.clear()
        self._dc.client.start()
        self.machine.start_envoys()

    def _restart_without_servers(self) -> None:
        dc, machine, rng = self._dc, self.machine, self._rng
        if rng.random() >= LASTING_SHARE:
            dc.disk.hangs, dc.disk.files.room = False, None
        if is_damaged := bool(dc.disk.contents) and rng.random() < DAMAGE_SHARE:
            self._trace(f"damaged: {', '.join(files.damage(dc.disk, rng))}")
        if rng.random() < STEP_SHARE:
            self._step_clock(rng.choice(STEPS))
        if rng.random() < 0.05:
            self._deregister()
        machine.is_restarted = machine.last_contact is not None
        self._is_stored &= not is_damaged
        end = self.clock.now + STORED_SECONDS
        self._start_agent()
        self._advance(0.3)
        if not dc.disk.hangs and (self._is_stored or not dc.has_auto_encrypt):
            response = self._read_locally("/v1/agent/self")
            self._require("agents_start", response, "the agent does not respond after its start")
        if is_damaged and not dc.disk.hangs:
            is_logged = any(line.startswith("warn") and "damaged" in line for line in self._log)
            self._require("damage_is_logged", is_logged, "the log has no warning about a damaged file")
        machine.send_uncached_reads()
        machine.look(end - self.clock.now)
        self._advance(max(end - self.clock.now, 0.0))
        if self._is_stored and dc.extends_tokens and self._age() < dc.max_age * 0.75:
            self._check_stored_data_is_used()

    def _step_clock(self, seconds: float) -> None:
        """After a step back, the age of the data is unknown, so the agent need not use it."""
        dc = self._dc
        self._trace(f"the clock steps by {seconds / HOUR:.2f} h")
        dc.client.wall_offset += seconds
        self._is_stored &= seconds > 0 and self._age() < min(dc.max_age * 0.75, LEAF_SECONDS - HOUR)

    def _age(self) -> float:
        """The most seconds since the last contact with a server, by the machine's clock."""
        dc, contact = self._dc, self.machine.last_contact
        return dc.client.wall_offset - dc.true_offset if contact is None else dc.time_of_day(dc.client) - contact

    def _read_locally(self, target: str, token: str = RECOVERY_TOKEN, seconds: float = 0.5) -> str:
        """Return the text of a successful response to a request that needs no server."""
        response = self._dc.cluster.result(Deferred.fromCoroutine(self.machine.send(token, target, seconds)))
        return response.text if response is not None and response.status == 200 else ""

    def _check_stored_data_is_used(self) -> None:
        dc, machine = self._dc, self.machine
        without = {*dc.revoked, *(EXPIRING if dc.time_of_day(dc.client) > dc.token_end else ())}
        problems = machine.differences(without if dc.has_dns_cache else {*without, "dns"})
        self._require("stored_data_is_used", not problems, f"{STORED_SECONDS} s after the start, {problems}")
        self._require("stored_data_is_used", machine.envoys["db"].responses, "the Envoy of db gets nothing")
        if machine.is_restarted:
            has_metric = re.search(
                r"cache_stored_in_use\S* [1-9]", self._read_locally("/v1/agent/metrics?format=prometheus")
            )
            self._require("stored_data_is_reported", has_metric, "no metric shows that stored data is used")
            is_logged = any("stored data" in line for line in self._log)
            self._require("stored_data_is_reported", is_logged, "the log does not say that stored data is used")
            diagnosis = self._read_locally("/v1/txconsul/diagnosis", TOKEN, 10.0)
            self._require("stored_data_is_reported", "stored-data" in diagnosis, f"the doctor says {diagnosis[:300]}")
