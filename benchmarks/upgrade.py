"""
A secured federation is upgraded: does it cost more meanwhile, lose a write, respond wrongly, or log an error?

    python -m benchmarks.upgrade --old PROGRAM [--secondary-first] [--costs-only] [--logs DIRECTORY]

PROGRAM runs the older release. Two datacenters have three servers and a client agent each, with TLS, encrypted
gossip, ACLs with token replication, and the mesh's CA.

A first upgrade counts bytes and CPU time after each step, and needs C{ss}. For this one, PROGRAM may be Consul.

A second one follows docs/operating.md, while clients use all agents. Then a server that has written a snapshot goes
back to the older release, becomes the leader, and is upgraded again. The exit status is 1 if something went wrong.
"""

import argparse
import itertools
import json
import math
import random
import re
import socket
import subprocess
import sys
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from cryptography import x509
from twisted.names import dns

from benchmarks.agents import DNS_PORT, address, program_command, program_environment
from benchmarks.secured import (
    HTTPS_PORT,
    READ_CATALOG,
    Connection,
    Datacenter,
    RequestFailed,
    SecuredAgent,
    empty_datacenter,
    wait_for,
)
from benchmarks.upgrade_costs import Cost, Workload, excessive_costs

DATACENTERS = PRIMARY, SECONDARY = "dc1", "dc2"
#: How long clients use each mix of releases, once all servers are voters.
STEP_SECONDS = 4.0
#: How long a change may take to reach a watch, another server or the other datacenter.
DELAY_SECONDS = 20.0
#: Apart from those of other benchmarks, which could take the address of an agent while it restarts.
FIRST_ADDRESS = 200 * 256 + 1
SERVICE_ADDRESS = "127.23.0.1"
_RULES = {
    "agent": 'node_prefix "" { policy = "write" }\nservice_prefix "" { policy = "read" }',
    "dns": READ_CATALOG,
    "replication": 'acl = "write"\noperator = "write"\nservice_prefix "" {\npolicy = "read"\nintentions = "read"\n}',
    "application": 'key_prefix "app/" { policy = "write" }\nsession_prefix "" { policy = "write" }\n'
    'node_prefix "" { policy = "write" }\nservice_prefix "" {\npolicy = "write"\nintentions = "write"\n}',
}
_TOKENS = {name: str(uuid.uuid4()) for name in _RULES}
#: What all servers of a datacenter must agree on.
_LISTS = (
    "kv/app/?recurse&stale",
    "acl/tokens?stale",
    "config/service-defaults?stale",
    "config/service-intentions?stale",
    "session/list?stale",
    "catalog/nodes?stale",
    "catalog/services?stale",
    "health/state/any?stale",
    "connect/ca/roots?stale",
)
#: With so few entries in the log, a server that restarts often needs its leader's snapshot.
_SHORT_LOG = {"raft_snapshot_threshold": 30, "raft_snapshot_interval": "5s", "raft_trailing_logs": 10}
_ERROR = re.compile(r"\[ERROR\]|Traceback \(most recent")


class WrongResponse(Exception):
    """A response that no restart excuses."""


def require(condition: object, text: str) -> None:
    """@raise WrongResponse: the condition is false."""
    if not condition:
        raise WrongResponse(text)


class Federation:
    """
    The agents, and the operator's procedures.

    @ivar restarts: the agent of each restart, and since when it serves requests again.
    """

    def __init__(self, site: Datacenter, server_settings: dict[str, Any]) -> None:
        """Start all agents."""
        self.site = site
        self._server_settings = server_settings
        self.servers: dict[str, list[SecuredAgent]] = {dc: [] for dc in DATACENTERS}
        self.clients: dict[str, SecuredAgent] = {}
        self.restarts: list[tuple[SecuredAgent, float]] = []
        for dc in DATACENTERS:
            for _ in range(3):
                self.servers[dc].append(self._add_agent(dc, server=True))
            if dc == PRIMARY:
                self.eventually(self.servers[dc][0], "GET", "acl/token/self")
                for name, rules in _RULES.items():
                    self.call(self.servers[dc][0], "PUT", "acl/policy", {"Name": name, "Rules": rules})
                    token = {"SecretID": _TOKENS[name], "Policies": [{"Name": name}]}
                    self.call(self.servers[dc][0], "PUT", "acl/token", token)
            self.clients[dc] = self._add_agent(dc, server=False)
        for dc, agent in self.agents:
            self.eventually(agent, "GET", "agent/connect/ca/leaf/first")
            self._wait_until_serving(agent)
            self._wait_for_voters(dc)

    @property
    def agents(self) -> list[tuple[str, SecuredAgent]]:
        """Each agent, after the name of its datacenter."""
        return [(dc, agent) for dc in DATACENTERS for agent in (*self.servers[dc], self.clients[dc])]

    def _add_agent(self, dc: str, *, server: bool) -> SecuredAgent:
        tokens = {role: _TOKENS[role] for role in ("agent", "dns")}
        settings: dict[str, Any] = {
            "primary_datacenter": PRIMARY,
            "retry_join": [address(FIRST_ADDRESS + 4 * DATACENTERS.index(dc) + number) for number in range(3)],
            "connect": {"enabled": True},
        }
        if server:
            settings |= self._server_settings
            if dc == PRIMARY:
                tokens["initial_management"] = self.site.management
            else:
                tokens["replication"] = _TOKENS["replication"]
                settings |= {"retry_join_wan": [one.host for one in self.servers[PRIMARY]], "retry_interval_wan": "1s"}
        acl = {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens}
        return self.site.add_agent(3, server=server, datacenter=dc, acl=acl, **settings)

    def call(self, agent: SecuredAgent, method: str, path: str, body: object = None) -> Any:
        """Send a request with the management token."""
        with closing(self.site.connect(agent)) as api:
            return api.request(method, path, body)

    def eventually(self, agent: SecuredAgent, method: str, path: str, body: object = None) -> Any:
        """Repeat a request until it succeeds."""
        return wait_for(lambda: [self.call(agent, method, path, body)], f"{path} at {agent.name}")[0]

    def peers(self, dc: str) -> dict[str, Any]:
        """What C{operator raft list-peers} shows, by name."""
        servers = self.eventually(self.servers[dc][0], "GET", "operator/raft/configuration")["Servers"]
        return {server["Node"]: server for server in servers}

    def leader(self, dc: str) -> SecuredAgent:
        """The leader of a datacenter."""
        name = wait_for(lambda: [name for name, peer in self.peers(dc).items() if peer["Leader"]], "a leader")[0]
        return next(server for server in self.servers[dc] if server.name == name)

    def _wait_until_serving(self, agent: SecuredAgent) -> None:
        for query in ("stale", *[f"dc={dc}" for dc in DATACENTERS]):
            self.eventually(agent, "GET", f"catalog/nodes?{query}")

    def _wait_for_voters(self, dc: str) -> None:
        """Wait until all servers are voters that have caught up."""
        index = max(peer["LastIndex"] for peer in self.peers(dc).values())

        def have_caught_up() -> bool:
            return sum(peer["Voter"] and peer["LastIndex"] >= index for peer in self.peers(dc).values()) == 3

        wait_for(have_caught_up, f"the servers of {dc}")

    def restart(self, dc: str, agent: SecuredAgent, program: str, *, is_consul: bool = False) -> None:
        """Stop an agent with SIGTERM, and start it with this program. Consul leaves, and its files are copied."""
        role = "the leader" if agent is self.leader(dc) else "a follower" if agent in self.servers[dc] else "a client"
        start = time.time()
        self.restarts.append((agent, math.inf))
        if not is_consul:
            agent.process.terminate()
        else:
            with suppress(RequestFailed):  # it may end before it responds
                self.call(agent, "PUT", "agent/leave")
        if status := agent.process.wait(DELAY_SECONDS):
            raise RequestFailed(f"{agent.name} has ended with status {status}")
        if is_consul:
            source = agent.data_directory.rename(agent.data_directory.with_suffix(".consul"))
            command = [*program_command(program), "migrate", "copy", str(source), str(agent.data_directory)]
            subprocess.check_output(command, env=program_environment(program))
        agent.program = program
        agent.start()
        self._wait_until_serving(agent)
        self.restarts[-1] = (agent, time.time())
        self._wait_for_voters(dc)
        release = re.findall(r"Starting txconsul (\S+)", agent.log.read_text())[-1]
        print(f"{time.strftime('%X')} {agent.name}, {role} in {dc}, runs {release} after {time.time() - start:.0f} s")

    def upgrade_order(self, dc: str) -> list[SecuredAgent]:
        """Return the followers, the leader, and then the client agent."""
        leader = self.leader(dc)
        return [*[server for server in self.servers[dc] if server is not leader], leader, self.clients[dc]]

    def upgrade(self, dc: str) -> None:
        """Upgrade the agents of a datacenter."""
        for agent in self.upgrade_order(dc):
            self.restart(dc, agent, "")
            time.sleep(STEP_SECONDS)

    def go_back_and_return(self, old: str) -> None:
        """Let the older release read a new snapshot, and lead. Then upgrade that server again."""
        server = next(server for server in self.servers[PRIMARY] if server is not self.leader(PRIMARY))
        self._wait_for_snapshot(server)
        self.restart(PRIMARY, server, old)
        time.sleep(STEP_SECONDS)
        self.site.run_command(
            "operator", "raft", "transfer-leader", f"-id={self.peers(PRIMARY)[server.name]['ID']}",
            f"-http-addr=https://{server.host}:{HTTPS_PORT}", f"-ca-file={self.site.ca_file}",
            f"-token={self.site.management}",
        )  # fmt: skip
        wait_for(lambda: self.leader(PRIMARY) is server, "the transfer of the leadership")
        time.sleep(2 * STEP_SECONDS)
        self._wait_for_snapshot(server)
        self.restart(PRIMARY, server, "")
        time.sleep(STEP_SECONDS)

    def _wait_for_snapshot(self, server: SecuredAgent) -> None:
        def index() -> int:
            return int(self.call(server, "GET", "agent/self")["Stats"]["raft"]["last_snapshot_index"])

        before = index()
        wait_for(lambda: index() > before, f"a snapshot of {server.name}")

    def contents(self, dc: str) -> set[str]:
        """The different states that the servers of a datacenter have, as JSON."""
        return {json.dumps([self.call(server, "GET", path) for path in _LISTS]) for server in self.servers[dc]}


class Clients:
    """
    Threads that use every agent. A request may fail while its own agent restarts.

    @ivar acknowledged: by datacenter, the unique names of all that must be stored there.
    @ivar problems: wrong responses, and the requests that must not have failed.
    """

    def __init__(self, federation: Federation) -> None:
        """Register a service at each client agent and an external one, and acquire a lock in each datacenter."""
        self.acknowledged: dict[str, list[str]] = {dc: [] for dc in DATACENTERS}
        self.problems: list[str] = []
        self.outcomes: list[str] = []
        self._federation = federation
        self._stopping = threading.Event()
        self._ports = dict.fromkeys(DATACENTERS, 0)
        self._sessions: dict[str, list[str]] = {}
        for dc, agent in federation.clients.items():
            with closing(self._connect(agent)) as api:
                api.put("agent/service/register", {"Name": (name := str(uuid.uuid4())), "Port": 80})
                self.acknowledged[dc].append(name)
                self.registration(dc, agent, api)
                # Sessions end with their node, and a client agent leaves on SIGTERM.
                session = {"TTL": "30s", "Node": "external", "NodeChecks": []}
                self._sessions[dc] = [api.put("session/create", session)["ID"] for _ in range(2)]
                require(api.put(f"kv/app/lock?acquire={self._sessions[dc][0]}"), "the lock is not free")

    def _connect(self, agent: SecuredAgent) -> Connection:
        return self._federation.site.connect(agent, _TOKENS["application"], DELAY_SECONDS)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run all clients during this block."""
        pauses = {self.key: 0.5, self.lock: 2, self.watch: 0.1, self.dns: 1, self.token: 4, self.entry: 6, self.leaf: 4}
        work = [(action, pause, *place) for action, pause in pauses.items() for place in self._federation.agents]
        work += [(self.registration, 1, *place) for place in self._federation.clients.items()]
        with ThreadPoolExecutor(len(work)) as threads:
            running = [threads.submit(self._repeat, *arguments) for arguments in work]
            try:
                yield
            finally:
                self._stopping.set()
        for thread in running:
            thread.result()

    def _repeat(
        self, action: Callable[[str, SecuredAgent, Connection], None], pause: float, dc: str, agent: SecuredAgent
    ) -> None:
        restarts, last_use = self._federation.restarts, time.time()

        def restarted() -> set[SecuredAgent]:
            return {one for one, end in restarts if end >= last_use}

        with closing(self._connect(agent)) as api:
            while not self._stopping.wait(pause * random.uniform(0.5, 1.5)):
                if agent in restarted():
                    api.close()
                last_use = time.time()
                try:
                    action(dc, agent, api)
                except (OSError, WrongResponse) as error:
                    down = restarted() if isinstance(error, OSError) else set()
                    text = f"{time.strftime('%X')} {action.__name__} at {agent.name}: {error!r}"
                    if agent in down:
                        self.outcomes.append("failed while their agent restarted")
                    else:
                        self.problems.append(text)
                else:
                    self.outcomes.append(action.__name__)

    def key(self, dc: str, agent: SecuredAgent, api: Connection) -> None:
        """Write a new key in either datacenter, and read it."""
        name, target = str(uuid.uuid4()), random.choice(DATACENTERS)
        require(api.put(f"kv/app/{name}?dc={target}", [name]) is True, "the key was not written")
        self.acknowledged[target].append(name)
        value = api.get(f"kv/app/{name}?raw&dc={target}{random.choice(('', '&consistent'))}")
        require(value == [name], f"the key {name} in {target} has the value {value}")

    def lock(self, dc: str, agent: SecuredAgent, api: Connection) -> None:
        """Renew both sessions. The first still has the lock, and the second does not get it."""
        holder, other = self._sessions[dc]
        require(all(api.put(f"session/renew/{session}") for session in (holder, other)), "a session has ended")
        require(api.put(f"kv/app/lock?acquire={other}") is False, "the lock was acquired twice")
        require(api.get("kv/app/lock")[0].get("Session") == holder, "the lock was lost")

    def registration(self, dc: str, agent: SecuredAgent, api: Connection) -> None:
        """Give the external service the next port."""
        service = {"Service": "web", "Port": self._ports[dc] + 1}
        api.put("catalog/register", {"Node": "external", "Address": SERVICE_ADDRESS, "Service": service})
        self._ports[dc] += 1

    def watch(self, dc: str, agent: SecuredAgent, api: Connection) -> None:
        """Wait for changes of the external service, until its last port is there."""
        port, deadline = self._ports[dc], time.monotonic() + DELAY_SECONDS
        while True:
            instances = api.get(f"health/service/web?index={api.index}&wait=3s")
            require(len(instances) == 1, f"the service has {len(instances)} instances")
            if instances[0]["Service"]["Port"] >= port:
                return
            require(time.monotonic() < deadline, "a change has not reached the watch")

    def dns(self, dc: str, agent: SecuredAgent, api: Connection) -> None:
        """Look up the external service of either datacenter."""
        query, response = dns.Message(), dns.Message()
        query.addQuery(f"web.service.{random.choice(DATACENTERS)}.consul".encode(), dns.A)
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.settimeout(DELAY_SECONDS)
            udp.connect((agent.host, DNS_PORT))
            udp.send(query.toStr())
            response.fromStr(udp.recv(4096))
        if response.rCode == dns.ESERVER:
            raise RequestFailed(f"SERVFAIL for {query.queries[0].name}")
        addresses = [answer.payload.dottedQuad() for answer in response.answers]
        require(addresses == [SERVICE_ADDRESS], f"{query.queries[0].name} has {addresses}, code {response.rCode}")

    def token(self, dc: str, agent: SecuredAgent, api: Connection) -> None:
        """Create a local or global token without permissions, and use it."""
        is_local = random.random() < 0.5
        token = api.put("acl/token", {"Local": is_local}, self._federation.site.management)
        for target in [dc] if is_local else DATACENTERS:
            self.acknowledged[target].append(token["AccessorID"])
        wait_for(lambda: api.get("acl/token/self", token["SecretID"]), "the new token", DELAY_SECONDS)
        require(not api.get("catalog/service/web", token["SecretID"]), "a token without permissions reads a service")

    def entry(self, dc: str, agent: SecuredAgent, api: Connection) -> None:
        """Write a config entry and an intention, and check that the primary has them."""
        name, source = str(uuid.uuid4()), str(uuid.uuid4())
        api.put("config", {"Kind": "service-defaults", "Name": name, "Meta": {"id": (id := str(uuid.uuid4()))}})
        for names in self.acknowledged.values():
            names.append(id)
        pair = f"source={source}&destination={name}"
        api.put(f"connect/intentions/exact?{pair}", {"Action": "allow"})
        for names in self.acknowledged.values():
            names.append(source)
        require(api.get(f"connect/intentions/check?{pair}&dc={PRIMARY}")["Allowed"], "the intention does not apply")

    def leaf(self, dc: str, agent: SecuredAgent, api: Connection) -> None:
        """Get a new certificate, and verify its chain."""
        name = str(uuid.uuid4())
        leaf, [root] = api.get(f"agent/connect/ca/leaf/{name}"), api.get("agent/connect/ca/roots")["Roots"]
        require(leaf["ServiceURI"].endswith(f"/dc/{dc}/svc/{name}"), f"the certificate is for {leaf['ServiceURI']}")
        chain = x509.load_pem_x509_certificates(f"{leaf['CertPEM']}\n{root['RootCert']}".encode())
        for certificate, issuer in itertools.pairwise(chain):
            certificate.verify_directly_issued_by(issuer)


def compare_servers(federation: Federation, dc: str, acknowledged: list[str]) -> list[str]:
    """What is wrong with the data of a datacenter, after time for the last changes to arrive."""

    def problems() -> Iterator[str]:
        contents = federation.contents(dc)
        if len(contents) > 1:
            yield f"the servers of {dc} have different data"
        if lost := [name for name in acknowledged if any(name not in content for content in contents)]:
            yield f"{len(lost)} acknowledged writes are missing in {dc}, such as {lost[0]}"

    with suppress(TimeoutError):
        wait_for(lambda: not any(problems()), "the last changes", DELAY_SECONDS)
    return list(problems())


def logged_errors(log: str) -> Iterator[str]:
    """The lines with errors."""
    return filter(_ERROR.search, log.splitlines())


def check_costs(old: str, order: Sequence[str], logs: Path | None, is_consul: bool) -> list[str]:
    """Measure the same work after each step of an upgrade, and return the stages that cost too much."""
    costs: dict[str, dict[str, Cost]] = {}
    with empty_datacenter(old, logs, FIRST_ADDRESS) as site:
        federation = Federation(site, {"autopilot": {"server_stabilization_time": "1s"}})
        workload = Workload(site, federation.clients, _TOKENS["application"])

        def measure(stage: str) -> None:
            for kind, cost in workload.measure().items():
                costs.setdefault(kind, {})[stage] = cost
                print(f"{stage}: {cost.bytes:,.0f} bytes and {cost.cpu_ms:.1f} ms of CPU time for each {kind} change")

        measure("before the upgrade")
        # The second client agent comes before its servers, so that old servers pass requests between new agents.
        steps = [(dc, agent) for dc in order for agent in federation.upgrade_order(dc)]
        steps.insert(len(steps) // 2, steps.pop())
        for dc, agent in steps:
            federation.restart(dc, agent, "", is_consul=is_consul)
            measure(f"after {agent.name}")
    return [f"{kind} changes {text}" for kind, stages in costs.items() for text in excessive_costs(stages)]


def check_responses(old: str, order: Sequence[str], logs: Path | None) -> list[str]:
    """Upgrade while clients use all agents, and return what went wrong."""
    with empty_datacenter(old, logs, FIRST_ADDRESS) as site:
        federation = Federation(site, _SHORT_LOG)
        clients = Clients(federation)
        log_starts = {agent: len(agent.log.read_text()) for agent in site.agents}
        with clients.running():
            time.sleep(STEP_SECONDS)
            for dc in order:
                federation.upgrade(dc)
            federation.go_back_and_return(old)
        problems = clients.problems
        for dc, names in clients.acknowledged.items():
            problems += compare_servers(federation, dc, names)
        for agent, start in log_starts.items():
            problems += [f"{agent.name}: {line}" for line in logged_errors(agent.log.read_text()[start:])]
    print("\nrequests:", ", ".join(f"{count} {name}" for name, count in Counter(clients.outcomes).most_common()))
    print("acknowledged writes:", ", ".join(f"{len(names)} in {dc}" for dc, names in clients.acknowledged.items()))
    return problems


def main() -> int:
    """Run the upgrade, and print what went wrong."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--old", required=True, metavar="PROGRAM", help="the txconsul of the older release, or Consul")
    parser.add_argument("--costs-only", action="store_true", help="leave out the second upgrade")
    parser.add_argument("--secondary-first", action="store_true", help="upgrade the primary datacenter last")
    parser.add_argument("--logs", type=Path, help="copy the logs of all agents to this directory")
    arguments = parser.parse_args()
    versions = [
        subprocess.check_output([*program_command(one), "version"], env=program_environment(one))
        for one in (arguments.old, "")
    ]
    if versions[0] == versions[1]:
        parser.error(f"{arguments.old} has the version of this checkout")
    order = DATACENTERS[::-1] if arguments.secondary_first else DATACENTERS
    is_consul = b"txconsul" not in versions[0]
    problems = check_costs(arguments.old, order, arguments.logs and arguments.logs / "costs", is_consul)
    if not (arguments.costs_only or is_consul):
        problems += check_responses(arguments.old, order, arguments.logs)
    print(*problems, f"{len(problems)} problems", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
