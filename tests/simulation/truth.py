"""
A simulated world in which each response is compared with one from a fresh copy of the state.

Clients repeat the reads of L{tests.api.http.route_samples} and every form of DNS name, so that caches are used. Each
round makes changes and reads at the same time, lets everything settle, and reads again. Long reads pause after a few
rows.

    python -m tests.simulation.truth --seeds 20 [--first SEED] [--rounds N]
"""

import argparse
import json
import re
import sys
from collections import Counter
from contextlib import ExitStack
from difflib import unified_diff
from itertools import count
from random import Random
from typing import NamedTuple
from unittest.mock import patch

from twisted.internet.defer import Deferred, gatherResults, maybeDeferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from simulation.failure_report import logged_failures
from simulation.seeds import discard_log
from tests.api.http.route_samples import DATA, SAMPLES, Scope, path, signing_variables
from tests.simulation import random_writes
from tests.simulation.fresh_copy import FILTERED, FreshCopy, dns_answer, http_answer
from tests.simulation.random_writes import QUERIES, RULE_SETS, TOKENS
from txconsul.api.dns import message
from txconsul.basics.steps import SLICE_SECONDS
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.codec.json import decode as decode_json
from txconsul.records.command import Command
from txconsul.system.scheduling.time_slices import TimeSlicer
from txconsul.testing import MemoryAgent, MemoryCluster

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
#: Enough for replication, for the caches of tokens, and for responses that are fetched when they are too old.
SETTLING_SECONDS = 8.0
#: Enough for followers to learn of a write.
_SPREADING_SECONDS = 0.3
#: A watch needs fewer requests during one restore.
_POLLS_MAX = 10
#: Reads that are not about the replicated state. The overview is counted every five minutes, as in Consul.
_NOT_COMPARED = re.compile(
    r"snapshot|operator/(autopilot/(health|state)|keyring)|coordinate/datacenters|txconsul/members|acl/replication"
    r"|txconsul/kv/(events|history|deletions|replication)|txconsul/health/(changes|not-run)|internal/ui/catalog-overview"
    r"|txconsul/mesh/calls"
)
#: Reads for which C{?cached} has an effect.
_CACHEABLE = re.compile(
    r"catalog/(datacenters|service|connect)|health/(service|connect|ingress)/|discovery-chain/|.*/execute"
    r"|connect/intentions/match"
)
#: Reads that are never current: they always use the agent's cache or any server, or they ask other datacenters.
#: The summary of what fails continues with the present rows after each pause.
_ALWAYS_STALE = re.compile(
    "agent/connect/|acl/templated|.*(authorize|dc2|global|far|nearest)|operator/usage|.*/failing|internal/rpc/methods"
)
#: Beside the samples.
_MORE_READS = (
    *(f"query/{name}/execute" for name in ("far", "nearest", "imported", "mesh", "trusted", "any.db")),
    *("health/service/db", "health/connect/db", "catalog/connect/db", "catalog/gateway-services/exit"),
    *("health/service/web?near=one", "health/service/web?merge-central-config", "catalog/service/web?peer=east"),
    *("health/service/far?dc=dc2", "catalog/service/web?dc=dc2", "catalog/services?dc=dc2"),
)
_NAMES = """
    web.service db.service one.web.service a.b.web.service b.web.service _web._tcp.service _web._two _web._tcp
    http.port.web.service web.service.http.port port.web.service web.service.dc1 web.service.dc1.dc far.service.dc2
    web.service.east.peer web.connect db.connect web.ingress db.ingress web.virtual db.virtual web.virtual.east
    one.node hidden.node a.b.node b.node ext.node one.node.dc2 one.node.east.peer c0000201.addr service service.dc2 dc2
    web.query far.query nearest.query imported.query mesh.query trusted.query any.web.query _web._tcp.query none.query
    web.query.dc1 consul.service
"""
#: Every form of name, with the types that are asked for.
QUESTIONS = [
    *((f"{name}.consul", ("A", "A", "SRV", "SRV", "ANY", "AAAA", "TXT")) for name in _NAMES.split()),
    *((f"{number}.2.0.192.in-addr.arpa", ("PTR",)) for number in (1, 2, 3)),
    ("consul", ("NS",)),
    ("consul", ("SOA",)),
]
_CURRENT, _BLOCKING = ("", "consistent"), ("index", "index&stale", "index&consistent", "index&cached")


class Read(NamedTuple):
    """An HTTP request that is repeated. @ivar mode: query parameters; C{index} stands for a blocking query."""

    agent: MemoryAgent
    method: str
    target: str
    body: bytes
    token: str
    mode: str

    @property
    def may_be_evicted(self):
        """Whether it uses a small cache. Without the old entry, a restore looks like a server that is behind."""
        return "cached" in self.mode and "cache" in self.agent.configuration

    def url(self, index=0):
        """The target with the mode's parameters."""
        query = self.mode.replace("index", f"index={index}&wait=10m" if index else "index=0")
        return path(self.target) + (f"{'&' if '?' in self.target else '?'}{query}" if query else "")

    def __str__(self):
        return f"{self.method} {self.url()} at {self.agent.name} with the token {self.token[:8] or 'of the agent'}"


class Question(NamedTuple):
    """A DNS query that is repeated."""

    agent: MemoryAgent
    name: str
    type: str

    def __str__(self):
        mode = "with" if self.agent.configuration["dns_config"]["use_cache"] else "without"
        return f"DNS {self.name} {self.type} at {self.agent.name} {mode} use_cache"


class TruthWorld:
    """
    A leader, a follower, a read replica and a client agent, and a second datacenter that joins and leaves.

    @ivar findings: each response that was wrong, the first time.
    @ivar compared: the number of compared responses, by their kind.
    """

    def __init__(self, seed, only=""):
        """@param only: a regular expression. Matching reads are sent to all agents in all modes, others not at all."""
        #: The changes do not depend on the reads, so that a finding can be repeated with fewer of these.
        self.rng, self._reading_rng = Random(f"truth {seed}"), Random(f"reads {seed}")
        self.findings, self.compared = {}, Counter()
        self._only = only
        self._changes = []
        #: Copies of each state of the leader since the round began; None while they are not needed.
        self._states = None
        self._ids, self._numbers, self._archives = {}, count(), []
        self._variables = {**signing_variables(), "$LIMITED": TOKENS["app"]}
        acl = {"enabled": True, "default_policy": "deny", "enable_token_replication": bool(seed % 2)}
        acl |= dict.fromkeys(("token_ttl", "policy_ttl", "role_ttl"), "1s")
        acl["tokens"] = {"initial_management": ROOT, "agent": ROOT, "replication": ROOT}
        configuration = {"primary_datacenter": "dc1", "acl": acl, "ports": {"grpc_tls": 8503}, "retry_join_wan": []}
        configuration |= {"performance": {"raft_multiplier": 5}}
        self.cluster = cluster = MemoryCluster(datacenters=("dc1", "dc2"), seed=seed, configuration=configuration)
        self.leader, self.secondary = cluster["server1"], cluster["dc2-server1"]
        self.agents = [self.leader, cluster.add(), cluster.add(read_replica=True), cluster.add(server=False)]
        self.client = self.agents[-1]
        self.client.configuration["use_streaming_backend"] = seed % 4 != 3
        for number, agent in enumerate([*self.agents, self.secondary]):
            agent.configuration["dns_config"] = {"use_cache": (seed // 2 + number) % 2 == 1, "udp_answer_limit": 64}
            if seed % 5 == 4:
                agent.configuration["cache"] = {"max_bytes": self.rng.choice((0, 50_000, 300_000))}
        self.is_joined = False
        #: Whether a blocking query that returns nothing new is sent again, as a watch does.
        self._polls_again = False
        #: Whether the client agent was cut off during this round.
        self._was_cut_off = False
        self._exit = ExitStack()

    # ---- start and stop ----

    def __enter__(self):
        with ExitStack() as stack:
            stack.enter_context(logged_failures(lambda failure: self._report("a failure", failure.getTraceback())))
            _use_tiny_slices(stack, self.rng.choice((1, 2, 3)))
            stack.enter_context(patch("txconsul.api.dns.cache.VARIANTS", 1))  # shuffled responses are reused at once
            stack.enter_context(self.cluster)
            self.cluster.advance(20)
            self._record_states()
            self._write_data()
            self._choose_reads()
            self.cluster.advance(SETTLING_SECONDS)
            self._save()
            self._responses = self._check_settled()
            self._exit = stack.pop_all()
        return self

    def __exit__(self, *error):
        self._states = None
        return self._exit.__exit__(*error)

    def _record_states(self):
        store = self.leader.agent.server.store
        applied = store.applied

        def record():
            if self._states is not None and (store.tables.journal or store.tables.noted):
                self._states.append(self._copy())
            applied()

        store.applied = record

    def _copy(self):
        fresh = FreshCopy(self.leader)
        if self.is_joined:
            fresh.others["dc2"] = FreshCopy(self.secondary, fresh)
            fresh.others["dc2"].others["dc1"] = fresh
        return fresh

    def _write_data(self):
        for request in DATA:
            self._create(request)
        for name, rules in zip(TOKENS, (RULE_SETS[0], RULE_SETS[1], RULE_SETS[1]), strict=True):
            self._ids[name] = self._create(("PUT", "acl/policy", {"Name": name, "Rules": rules}))
            self._create(("PUT", "acl/token", random_writes.token(name)))
        self._ids["shared"] = self._create(("PUT", "acl/role", {"Name": "shared", "Policies": [{"Name": "ops"}]}))
        for name, query in QUERIES.items():
            self._ids[name] = self._create(("POST", "query", {"Name": name, **query}))
        for _ in range(10):
            self.cluster.result(self._send(random_writes.registration(self.rng)))
        self.set_agent_tokens("dns", "dns")

    def _choose_reads(self):
        reads = [("GET", target, b"") for target in _MORE_READS]
        for sample in SAMPLES:
            is_read = sample.method == "GET" or re.search(
                '"get|authorize|^discovery', json.dumps(sample.body, default=str) + sample.target
            )
            if is_read and sample.scope is not Scope.AGENT and not _NOT_COMPARED.match(sample.target):
                id = self._create(sample.before) if sample.before else ""
                target = re.sub(r"\?(cached|consistent|index=1)$", "", sample.target).replace("$ID", id)
                reads.append((sample.method, target, json.dumps(sample.body).encode() if sample.body else b""))
        rng, tokens = self._reading_rng, (ROOT, TOKENS["app"], TOKENS["app"], TOKENS["ops"], "")
        self.reads = []
        for method, target, body in dict.fromkeys(reads):
            modes = [*_CURRENT, "stale", *(_BLOCKING[:3] if method == "GET" and "?global" not in target else ())]
            cached = ["cached", _BLOCKING[3]] if _CACHEABLE.match(target) and method == "GET" else []
            if self._only:
                if re.search(self._only, target):
                    each = [(agent, mode) for agent in self.agents for mode in modes + cached]
                    self.reads += [Read(agent, method, target, body, TOKENS["app"], mode) for agent, mode in each]
                continue
            chosen = [(rng.choice(self.agents), mode) for mode in (rng.choice(modes[:3]), rng.choice(modes[-3:]))]
            chosen += [(rng.choice((self.client, rng.choice(self.agents))), mode) for mode in cached]
            self.reads += [Read(agent, method, target, body, rng.choice(tokens), mode) for agent, mode in chosen]
        self.questions = [
            Question(agent, name, types[0] if self._only else rng.choice(types))
            for name, types in QUESTIONS
            for agent in (
                [*self.agents, self.secondary] if self._only else rng.sample([*self.agents, self.secondary], 3)
            )
            if re.search(self._only, name)
        ]

    # ---- changes ----

    def _send(self, request, agent=None):
        method, target, body = request
        body = json.dumps(body) if isinstance(body, dict | list) else body
        for name, value in {**self._variables, "$N": str(next(self._numbers))}.items():
            target, body = target.replace(name, value), body.replace(name, value) if isinstance(body, str) else body
        self._changes.append(f"{method} {target} {body!s:.400}")
        return (agent or self.leader).request(method, path(target), body, {"X-Consul-Token": ROOT})

    def _create(self, request, agent=None):
        """Make a change that must succeed. @return: the ID in the response, if it has one."""
        response = self.cluster.result(self._send(request, agent))
        assert response.status == 200, (request, response.text)
        created = response.json() if response.body.startswith(b"{") else {}
        return created.get("ID") or created.get("AccessorID") or ""

    def _soon(self, function, *arguments):
        """Call a function within a few milliseconds, so that requests overlap."""
        return deferLater(self.cluster.clock, self._reading_rng.random() * 0.01, function, *arguments)

    def write(self, *requests):
        """Send some writes at about the same time; by default, random ones."""
        requests = requests or [random_writes.random_write(self.rng, self._ids) for _ in range(self.rng.randint(1, 6))]
        return gatherResults([self._soon(self._send, request) for request in requests])

    def write_samples(self):
        """Send writes of all other kinds."""
        samples = [
            sample[:3]
            for sample in SAMPLES
            if sample.method != "GET" and sample.status == 200 and sample.scope is Scope.FEDERATION
            if not sample.before and len(sample.body) < 1000
        ]
        return self.write(*self.rng.sample(samples, 8))

    def import_from_peer(self):
        """Write what a cluster peer exports."""
        node = {"Node": self.rng.choice(("one", "two")), "Address": f"192.0.2.{self.rng.randint(4, 99)}"}
        body = {**node, "PeerName": "east", "Service": {"Service": "web", "ID": "web", "Port": 80, "PeerName": "east"}}
        self._changes.append(f"imported {body}")
        record = decode_json(RegisterRequest, json.dumps(body).encode())
        return self.leader.agent.server.context.propose(Command.REGISTER, record)

    def set_rules(self, rules):
        """Change the policies of tokens. @param rules: by their names."""
        return self.write(
            *[("PUT", f"acl/policy/{self._ids[key]}", {"Name": key, "Rules": rules[key]}) for key in rules]
        )

    def set_agent_tokens(self, kind, name):
        """Give all agents one of the tokens, or none."""
        for agent in self.agents:
            self._create(("PUT", f"agent/token/{kind}", {"Token": TOKENS.get(name, "")}), agent)

    def change_permissions(self):
        """Change policies, roles and tokens. Deleted tokens come back."""
        changes = [random_writes.permission_change(self.rng, self._ids) for _ in range(self.rng.randint(1, 3))]
        tokens = self.leader.agent.server.store.tables.acl.tokens.rows
        changes += [("PUT", "acl/token", random_writes.token(name)) for name in TOKENS if TOKENS[name] not in tokens]
        return self.write(*changes)

    def change_agents(self):
        """Give each agent another token, or reload it with other settings."""
        rng = self.rng
        for agent in self.agents:
            token = rng.choice((*TOKENS.values(), ROOT, ""))
            if rng.random() < 0.5:
                self._create(("PUT", f"agent/token/{rng.choice(('dns', 'default'))}", {"Token": token}), agent)
                continue
            agent.configuration["acl"] = acl = {**agent.configuration["acl"]}
            acl["tokens"] = {**acl["tokens"], "dns": token, "default": rng.choice((*TOKENS.values(), ""))}
            dns = {"use_cache": rng.random() < 0.5, "only_passing": rng.random() < 0.3}
            agent.configuration["dns_config"] |= {**dns, "service_ttl": {"*": f"{rng.randint(0, 9)}s"}}
            self._create(("PUT", "agent/reload", b""), agent)

    def _save(self):
        self._archives.append(self.leader.ask("GET", "/v1/snapshot", b"", {"X-Consul-Token": ROOT}).body)

    def restore(self):
        """Restore an earlier snapshot."""
        self._create(("PUT", "snapshot", self.rng.choice(self._archives)))
        self._changes[-1] = "a restore"

    def restore_at_replica_first(self):
        """Restore a snapshot while the follower's disk is slow, so that the replica has it before the leader."""
        with patch.object(self.agents[1].disk, "sync_seconds", lambda: 1.0), patch.object(self, "_polls_again", True):
            self.restore()

    def restore_during_verification(self):
        """Restore a snapshot while consistent queries, which were woken in vain, wait until the leader is verified."""
        server, verifications = self.leader.agent.server, []

        def verify(_):
            verifications.append(Deferred())
            return verifications[-1]

        with patch.object(type(server.consensus), "verify", verify):
            server.store.watches.wake_all()
        assert verifications
        self.restore()
        for verification in verifications:
            verification.callback(None)

    def while_cut_off(self, change, seconds=None):
        """Make a change while the client agent reaches no server. @param seconds: by default a random time."""
        self._was_cut_off = True
        self.cluster.part([self.client.name], [agent.name for agent in self.cluster.servers])
        self.cluster.result(maybeDeferred(change))
        self.cluster.advance(seconds or self.rng.choice((1, 60)))
        self.cluster.mend()
        self.cluster.advance(130)  # for gossip, and for the pauses after failed fetches

    def join_or_leave(self):
        """The second datacenter joins with a new instance, or it leaves."""
        secondary, cluster = self.secondary, self.cluster
        if self.is_joined:
            self.is_joined = False
            secondary.kill()
            self._create(("PUT", f"agent/force-leave/{secondary.name}.dc2?wan&prune", b""))
            # Gossip forgets a pruned member only when it has noticed its failure.
            pools = [server.agent.pools.wan.core for server in self.agents[:-1]]
            cluster.until(lambda: all(pool.members.get(f"{secondary.name}.dc2") is None for pool in pools), 180)
            cluster.advance(30)
            return
        if not secondary.is_up:
            secondary.start()
            cluster.until(lambda: secondary.leads)
        self._create(("PUT", f"agent/join/{secondary.address}?wan=1", b""))
        setting = ("PUT", "agent/token/dns", {"Token": TOKENS["dns"]})
        cluster.until(lambda: cluster.result(self._send(setting, secondary)).status == 200)
        cluster.until(lambda: cluster.result(self._write_in_secondary()).status == 200)
        cluster.advance(70)  # replication is repeated after long pauses
        self.is_joined = True

    def _write_in_secondary(self):
        service = {"Service": self.rng.choice(("far", "web", "db")) if self.is_joined else "far", "Port": 80}
        body = {"Node": "one", "Address": f"192.0.2.{self.rng.randint(100, 199)}", "Service": service}
        return self._send(("PUT", "catalog/register", {**body, "Datacenter": "dc2"}))

    def _random_change(self):
        changes = {
            self.write: 8,
            self.write_samples: 1,
            self.import_from_peer: 1,
            self.change_permissions: 4,
            lambda: gatherResults([self.write(), self.change_permissions()]): 2,
            self.change_agents: 2,
            self.restore: 1,
            lambda: self.while_cut_off(self.rng.choice((self.restore, self.change_permissions, self.write))): 0.5,
            self.join_or_leave: 0.5 if self.is_joined else 3,
            self._write_in_secondary: 1 if self.is_joined else 0,
        }
        return self.rng.choices([*changes], [*changes.values()])[0]

    # ---- rounds ----

    def run(self, rounds):
        """Make random changes."""
        for _ in range(rounds):
            if self.rng.random() < 0.2:
                self._save()
            self.round(self._random_change())

    def round(self, change):
        """Make a change and check all reads. @param change: a function, which may return a Deferred."""
        cluster = self.cluster
        self._changes, self._states, self._was_cut_off = [], [self._copy()], False
        waiting = {
            read: self._block(read, before) for read, before in self._responses.items() if read.mode in _BLOCKING
        }
        cluster.advance(0.5)
        tokens = {agent: agent.agent.tokens.default for agent in self.agents}
        changing = change()
        if isinstance(changing, Deferred):
            reads = [self._soon(self._check_current, read) for read in self.reads if read.mode not in _BLOCKING]
            reads += [self._soon(self._ask, question) for question in self._questions()]
            self._ask_at_every_step()
            cluster.result(gatherResults([changing, *reads]))
            cluster.result(gatherResults([self._check_current(read) for read in self.reads if read.mode in _CURRENT]))
        queries = [*waiting.items()]
        if self._changes == ["a restore"]:  # some watches were between two requests
            cluster.advance(_SPREADING_SECONDS)
            late = [read for read in waiting if self._has_new_index(read) and not read.may_be_evicted]
            queries += [(read, self._block(read, self._responses[read])) for read in late]
        cluster.advance(SETTLING_SECONDS)
        self._states.append(self._copy())
        for read, (request, results) in queries:
            if read.token or tokens[read.agent] == read.agent.agent.tokens.default:
                self._check_blocking(read, self._responses[read], results)
            request.cancel()
        self._responses, self._states = self._check_settled(), None

    def _has_new_index(self, read):
        """Return whether a read has another index now. Restored permissions can change a response without that."""
        now = self.cluster.result(self._request(read._replace(agent=self.leader, mode="")))
        return now.headers.get("x-consul-index") != self._responses[read].headers.get("x-consul-index")

    def _request(self, read, index=0):
        return read.agent.request(read.method, read.url(index), read.body, {"X-Consul-Token": read.token})

    def _answer(self, read, response):
        return http_answer(read.url(), response.status, response.body, FILTERED in response.headers)

    def _expected(self, read, state):
        token = read.token or read.agent.agent.tokens.default
        return http_answer(read.url(), *state.http(read.agent, read.method, path(read.target), read.body, token))

    def _check_current(self, read, is_settled=False):
        """A default or consistent read shows a state that the leader had between its start and its end."""
        first = 0 if is_settled else len(self._states) - 1

        def check(response):
            if is_settled or (read.mode in _CURRENT and not _ALWAYS_STALE.match(read.target)):
                self._compare("settled" if is_settled else "current", read, response, self._states[first:])
            return response

        return self._request(read).addCallback(check)

    def _compare(self, kind, read, response, states):
        if "dc=dc2" in read.target and not self.is_joined:
            return  # the cache outlasts its source, and errors differ
        self.compared[kind] += 1
        actual = self._answer(read, response)
        if all(actual != self._expected(read, state) for state in reversed(states)):
            error = "" if response.status == 200 else f"\n{response.text}"
            self._report(f"{kind}: {read}", _difference(self._expected(read, states[-1]), actual) + error)

    def _block(self, read, before):
        results = []
        index = int(before.headers.get("x-consul-index", 0))
        is_waiting = index and before.status in (200, 404)

        async def poll():
            for _ in range(_POLLS_MAX):
                response = await self._request(read, index)
                has_same_index = response.headers.get("x-consul-index") == str(index)
                if not (self._polls_again and has_same_index and response.body == before.body):
                    return response
            self._report(f"does not wait: {read}", f"{_POLLS_MAX} responses had nothing new")
            return response

        request = Deferred.fromCoroutine(poll()) if is_waiting else Deferred()
        return request.addBoth(results.append), results if is_waiting else None

    def _check_blocking(self, read, before, results):
        """A blocking query has ended if its response is another one by now."""
        if results is None or ("dc=dc2" in read.target and not self.is_joined):
            return
        if results and isinstance(results[0], Failure):
            results[0].raiseException()
        if results and results[0].status == 500 and read.agent is self.client and self._was_cut_off:
            return  # a query fails when its agent has lost all servers
        self.compared["blocking"] += 1
        old, new = self._answer(read, before), self._expected(read, self._states[-1])
        is_of_acls = all(" acl/" in change for change in self._changes)
        if not results and (old != new if is_of_acls else old[:2] != new[:2]):  # hidden rows need not wake it
            self._report(f"still waiting: {read}", _difference(new, old))
        elif (
            results
            and "/failing" not in read.target
            and all(change.startswith(("PUT catalog/register ", "PUT kv", "PUT config")) for change in self._changes)
        ):
            self._compare("woken", read, results[0], self._states)

    def _check_settled(self):
        """Every read shows the present state. @return: the responses."""
        self._states = [self._copy()]
        self.cluster.advance(_SPREADING_SECONDS)  # a stale read may lack what the agents write by themselves just now
        checks = [self._check_current(read, True) for read in self.reads]
        responses = self.cluster.result(gatherResults([*checks, *map(self._check_question, self._questions())]))
        return dict(zip(self.reads, responses, strict=False))

    def _questions(self):
        return [question for question in self.questions if self.is_joined or question.agent is not self.secondary]

    def _packet(self, question):
        """Half of the questions have mixed letter case."""
        rng = Random(f"{question.agent.name} {question.name}")
        mixed = "".join(rng.choice((letter, letter.upper())) for letter in question.name)
        asked = message.Question(message.make_name(rng.choice((mixed, question.name))), getattr(message, question.type))
        return message.encode(message.Message(id=1, questions=[asked]))

    def _ask_at_every_step(self):
        """While a change spreads, ask a question that uses two caches between any two steps of the agents."""
        packets = {
            question.agent: self._packet(question)
            for question in self._questions()
            if question.name == "web.service.consul" and question.agent.configuration["dns_config"]["use_cache"]
        }
        clock, end = self.cluster.clock, self.cluster.clock.now + _SPREADING_SECONDS
        while packets and clock.now < end:
            clock.step()
            for agent, packet in [*packets.items()]:
                if not isinstance(agent.agent.listeners.dns.respond(packet, False), bytes):
                    del packets[agent]

    def _ask(self, question, packet=None):
        return maybeDeferred(
            question.agent.agent.listeners.dns.respond, packet or self._packet(question), False, "192.0.2.1"
        )

    def _check_question(self, question):
        packet, agent = self._packet(question), question.agent

        def expected(state):
            state = state.others["dc2"] if agent is self.secondary else state
            return dns_answer(state.dns(agent, self.cluster.client, packet, False, agent.agent.tokens.dns))

        def check(response):
            self.compared["dns"] += 1
            if all(dns_answer(response) != expected(state) for state in self._states):
                self._report(str(question), _difference(expected(self._states[-1]), dns_answer(response)))

        if ".dc2." in question.name and not self.is_joined:
            return self._ask(question, packet)
        return self._ask(question, packet).addCallback(check)

    def _report(self, subject, details):
        changes = "".join(f"\n  after {change}" for change in self._changes[-8:] if self.compared["blocking"])
        self.findings.setdefault(subject, f"{subject}{changes}\n{details}")


def _difference(expected, actual):
    lines = [json.dumps(answer, indent=1, sort_keys=True, default=repr).splitlines() for answer in (expected, actual)]
    return "\n".join([*unified_diff(*lines, "fresh", "received", lineterm="", n=1)][:24])


def _use_tiny_slices(stack, rows):
    """Long reads pause after a few rows, for long enough that other requests arrive."""
    for name, module in [*sys.modules.items()]:
        if name.startswith("txconsul.") and name != "txconsul.state.db.memory_release" and "STEP_ROWS" in vars(module):
            stack.enter_context(patch.object(module, "STEP_ROWS", rows))
    initialize = TimeSlicer.__init__

    def tiny(self, clock, slice_seconds=SLICE_SECONDS, gap_seconds=0.0):
        initialize(self, clock, *((0.0, 0.0001) if slice_seconds == SLICE_SECONDS else (slice_seconds, gap_seconds)))

    stack.enter_context(patch.object(TimeSlicer, "__init__", tiny))


def main():
    """Run worlds, and print what they find. @return: the exit status."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.truth", description=__doc__.split("\n\n")[0])
    parser.add_argument("--seeds", type=int, default=1, metavar="N", help="how many worlds to run")
    parser.add_argument("--first", type=int, default=0, metavar="SEED", help="the first of them")
    parser.add_argument("--rounds", type=int, default=20, metavar="N", help="changes in each world")
    parser.add_argument("--only", default="", metavar="REGEX", help="these reads, at all agents and in all modes")
    options = parser.parse_args()
    discard_log()
    failed = 0
    for seed in range(options.first, options.first + options.seeds):
        world = TruthWorld(seed, options.only)
        try:
            with world:
                world.run(options.rounds)
        finally:
            for finding in world.findings.values():
                print(f"FAILED seed {seed}: {finding}")
        print(f"seed {seed}: {len(world.findings)} wrong; compared {dict(world.compared)}", flush=True)
        failed += bool(world.findings)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
