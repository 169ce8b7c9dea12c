"""The clients of L{benchmarks.production}: threads that use every agent, and count what they see."""

import http.client
import itertools
import math
import random
import socket
import sys
import threading
import time
import traceback
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any, NamedTuple

from twisted.names import dns

from benchmarks.agents import DNS_PORT
from benchmarks.secured import READ_CATALOG, Connection, Datacenter, RequestFailed, SecuredAgent
from txconsul.state.catalog.check_history import CHANGES_MAX

DB_PORT, UPSTREAM_PORT = 8080, 9191
#: Instances of each service, and of each node.
GROUP = 10
#: An outage counts for this many seconds after its agent responds again: gossip, checks and Envoy follow later.
RECOVERY_SECONDS = 20.0
SESSION_TTL = "15s"
_APPLICATION_RULES = (
    READ_CATALOG + 'key_prefix "written/" { policy = "write" }\nservice_prefix "job-" { policy = "write" }\n'
    'session_prefix "" { policy = "write" }'
)


class Outages:
    """When agents were down."""

    def __init__(self) -> None:
        self._outages: list[tuple[set[str], float, float]] = []

    @contextmanager
    def record(self, agent: SecuredAgent, role: str) -> Iterator[None]:
        """Record the time of this block as an outage."""
        names, start = {agent.name, role}, time.time()
        self._outages.append((names, start, math.inf))
        try:
            yield
        finally:
            self._outages[-1] = (names, start, time.time() + RECOVERY_SECONDS)

    def covers(self, moment: float, *names: str) -> bool:
        """Whether an agent with one of these names or roles was down at this moment."""
        return any(start <= moment <= end and down.intersection(names) for down, start, end in self._outages)

    def started_between(self, earliest: float, latest: float) -> bool:
        """Whether any agent was killed in this time."""
        return any(earliest <= start <= latest for _, start, _ in self._outages)


def _check(instance: int, status: str) -> dict[str, Any]:
    name = f"instance{instance}"
    node = f"host{instance // GROUP}"
    check = {"Node": node, "CheckID": name, "Name": "external", "ServiceID": name, "Status": status}
    return {"Check": {"Verb": "set", "Check": check}}


def fill_catalog(api: Connection, instances: int) -> None:
    """Register this many instances with a check each, on external nodes."""
    operations: list[dict[str, Any]] = []
    for instance in range(instances):
        host = instance // GROUP
        if instance % GROUP == 0:
            node = {"Node": f"host{host}", "Address": f"127.23.{host // 250}.{host % 250 + 1}"}
            operations.append({"Node": {"Verb": "set", "Node": node}})
        service = {"ID": f"instance{instance}", "Service": f"service{instance % (instances // GROUP)}", "Port": 80}
        operations += [{"Service": {"Verb": "set", "Node": f"host{host}", "Service": service}}]
        operations += [_check(instance, "passing")]
    _apply(api, operations)


def fill_check_histories(api: Connection, instances: int) -> None:
    """Change the checks of L{fill_catalog} until the servers' histories of them are full. They pass at the end."""
    for remaining in reversed(range(CHANGES_MAX)):
        _apply(api, [_check(instance, "warning" if remaining % 2 else "passing") for instance in range(instances)])


def _apply(api: Connection, operations: list[dict[str, Any]]) -> None:
    for start in range(0, len(operations), 128):
        api.put("txn", operations[start : start + 128])


def mesh_status(host: str, path: str) -> int:
    """Request a path of C{db} through the sidecar of C{web}."""
    with closing(http.client.HTTPConnection(host, UPSTREAM_PORT, timeout=20)) as connection:
        connection.request("GET", path)
        return connection.getresponse().status


def _keep_and_show(errors: list[str], text: str) -> None:
    errors.append(line := f"{time.strftime('%X')} {text}")
    print(line, file=sys.stderr, flush=True)


class Work(NamedTuple):
    """
    An action that one thread repeats at one agent.

    @ivar period: the mean seconds from one start to the next, unless the action takes longer.
    @ivar needed: the names and roles of the agents without which it may fail; by default its agent and the leader.
    """

    action: Callable[[SecuredAgent, Connection], None]
    agent: SecuredAgent
    period: float
    needed: tuple[str, ...] = ()


class Clients:
    """
    A request may fail while its own agent or the leader is down, or if any agent is killed while it runs.

    @ivar sessions: the IDs of the sessions, by the name of the agent that renews them.
    @ivar failures: the errors of all other requests that failed.
    @ivar exceptions: the tracebacks of errors that are not those of a request, such as a missing field of a response.
    """

    def __init__(self, datacenter: Datacenter, outages: Outages, instances: int) -> None:
        self.succeeded: Counter[str] = Counter()
        self.failures: list[str] = []
        self.exceptions: list[str] = []
        self.failed_in_outages = self.wrongly_allowed = 0
        self._datacenter = datacenter
        self._outages = outages
        self._instances = instances
        self._token = datacenter.create_token(_APPLICATION_RULES)
        # Sessions end with their node, and autopilot deregisters a killed server. So they belong to an external node.
        session = {"TTL": SESSION_TTL, "Node": "host0", "NodeChecks": []}
        self.sessions: dict[str, str] = {
            agent.name: datacenter.connect(agent, self._token).put("session/create", session)["ID"]
            for agent in datacenter.agents
        }
        self._acknowledged: set[str] = set()
        self._jobs = itertools.count()
        self._stopping = threading.Event()
        self._counting = threading.Lock()

    def work(self) -> list[Work]:
        """Return what the threads do."""
        agents, (web, db) = self._datacenter.agents, self._datacenter.clients
        periods = {self.key: 0.1, self.health: 0.1, self.dns: 0.1, self.check: 0.5, self.token: 1.0, self.watch: 0.1}
        return [
            *[Work(action, agent, period) for action, period in periods.items() for agent in agents],
            *[Work(self.renewal, agent, 1.0) for agent in agents],
            *[Work(self.service, agent, 0.5) for agent in (web, db)],
            *[Work(self.ui_list, agent, 30.0) for agent in (web, db)],
            # The mesh needs no server. It needs the agent of db, without which db counts as unhealthy.
            Work(self.mesh, web, 0.1, (db.name,)),
        ]

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run all clients during this block."""
        all_work = self.work()
        with ThreadPoolExecutor(len(all_work)) as threads:
            running = [threads.submit(self._repeat, work) for work in all_work]
            try:
                yield
            finally:
                self._stopping.set()
        for thread in running:
            thread.result()

    def _repeat(self, work: Work) -> None:
        due = time.monotonic()
        with closing(self._datacenter.connect(work.agent, self._token)) as api:
            while True:
                due = max(due + work.period * random.uniform(0.5, 1.5), time.monotonic())
                if self._stopping.wait(due - time.monotonic()):
                    return
                self._attempt(work, api)
                if work.period > 10:  # the agent may be restarted before the next request
                    api.close()

    def _attempt(self, work: Work, api: Connection) -> None:
        """Run an action once, and count its result."""
        action, agent, _, needed = work
        start = time.time()
        try:
            action(agent, api)
        except OSError as error:
            interrupted = action != self.mesh and self._outages.started_between(start - 1, time.time())
            if interrupted or self._outages.covers(start, *needed or (agent.name, "leader")):
                with self._counting:
                    self.failed_in_outages += 1
            else:
                _keep_and_show(self.failures, f"{action.__name__} at {agent.name}: {error}")
        except Exception:
            api.close()
            self.add_exception(f"{action.__name__} at {agent.name}")
        else:
            with self._counting:
                self.succeeded[action.__name__] += 1

    def count_actions(self) -> int:
        """Count the actions that have succeeded so far."""
        with self._counting:
            return self.succeeded.total()

    def add_exception(self, what: str) -> None:
        """Keep the exception that is being handled, and show it at once."""
        _keep_and_show(self.exceptions, f"{what}: {traceback.format_exc()}")

    def count_lost_writes(self) -> int:
        """Count the keys whose write was acknowledged, and that are missing at any server."""
        lost: set[str] = set()
        for server in self._datacenter.servers:
            lost |= self._acknowledged.difference(self._datacenter.connect(server).get("kv/written/?keys&stale") or ())
        return len(lost)

    def _any_service(self) -> str:
        return f"service{random.randrange(self._instances // GROUP)}"

    def key(self, agent: SecuredAgent, api: Connection) -> None:
        """Write a new key."""
        key = f"written/{uuid.uuid4()}"
        if api.put(f"kv/{key}", b"value") is not True:
            raise RequestFailed(f"{key} was not written")
        self._acknowledged.add(key)

    def renewal(self, agent: SecuredAgent, api: Connection) -> None:
        """Renew the agent's session; at another agent while its own is down. A lost one is counted at the end."""
        path = f"session/renew/{self.sessions[agent.name]}"
        try:
            api.put(path)
        except OSError:
            if self._outages.covers(time.time(), agent.name):
                other = next(other for other in self._datacenter.agents if other is not agent)
                with closing(self._datacenter.connect(other, self._token)) as spare:
                    spare.put(path)
            raise

    def health(self, agent: SecuredAgent, api: Connection) -> None:
        """Read the instances of a service."""
        if len(instances := api.get(f"health/service/{self._any_service()}")) != GROUP:
            raise RequestFailed(f"{len(instances)} instances")

    def watch(self, agent: SecuredAgent, api: Connection) -> None:
        """Wait for a change of a service."""
        path = f"health/service/{self._any_service()}"
        api.get(path)
        api.get(f"{path}?index={api.index}&wait=5s")

    def dns(self, agent: SecuredAgent, api: Connection) -> None:
        """Look up a service, or the address of a node."""
        query, response = dns.Message(), dns.Message()
        service = (f"{self._any_service()}.service.consul".encode(), dns.SRV)
        query.addQuery(*random.choice([service] * 9 + [(b"1.0.23.127.in-addr.arpa", dns.PTR)]))
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.settimeout(20)
            udp.connect((agent.host, DNS_PORT))
            udp.send(query.toStr())
            response.fromStr(udp.recv(4096))
        if not response.answers:
            raise RequestFailed(f"no answer for {query.queries[0].name}, code {response.rCode}")

    def check(self, agent: SecuredAgent, api: Connection) -> None:
        """Change the status of a check in the catalog."""
        operation = _check(random.randrange(self._instances), random.choice(("passing", "warning")))
        api.put("txn", [operation], self._datacenter.management)

    def token(self, agent: SecuredAgent, api: Connection) -> None:
        """Create a token, use it and delete it."""
        management = self._datacenter.management
        token = api.put("acl/token", {"ServiceIdentities": [{"ServiceName": self._any_service()}]}, management)
        api.get(f"health/service/{self._any_service()}", token["SecretID"])
        api.delete(f"acl/token/{token['AccessorID']}", management)

    def service(self, agent: SecuredAgent, api: Connection) -> None:
        """Register a service at the agent, and deregister the oldest if there are more than 20."""
        name = f"job-{next(self._jobs):08}"
        api.put("agent/service/register", {"Name": name, "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}})
        for old in sorted(id for id in api.get("agent/services") if id.startswith("job-"))[:-20]:
            api.put(f"agent/service/deregister/{old}")

    def ui_list(self, agent: SecuredAgent, api: Connection) -> None:
        """Read a whole list, as the web UI does."""
        api.get(random.choice(("internal/ui/services", "internal/ui/nodes")))

    def mesh(self, agent: SecuredAgent, api: Connection) -> None:
        """Send an allowed and a denied request through the sidecars."""
        self.wrongly_allowed += mesh_status(agent.host, "/denied") == 200
        if (status := mesh_status(agent.host, "/allowed")) != 200:
            raise RequestFailed(f"status {status}")
