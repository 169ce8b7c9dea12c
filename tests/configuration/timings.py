"""
Measurements of how long agents in memory take for something, as their users see it.

Each function gets a L{Trial}, which sets one setting, and returns simulated seconds.
"""

import os
from bisect import bisect_left
from collections.abc import Callable, Mapping
from itertools import pairwise
from statistics import median
from typing import Any

from twisted.internet.protocol import DatagramProtocol, Factory, Protocol

from tests.agent.auto_config.intro_tokens import authorization, intro_token
from tests.agent.certificates.issued import SERVER, VERIFIED, Files
from tests.features.doctor.traffic import look_up
from txconsul.agent.auto_config.messages import InitialConfigurationRequest, encode_request
from txconsul.agent.logs.file import LogFile
from txconsul.api.rpc.methods import AUTO_CONFIG
from txconsul.assembly.startup import log_file
from txconsul.errors import RemoteError
from txconsul.language.duration import SECOND
from txconsul.net.memory import MemoryNetwork
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.one_shot_call import one_shot_call
from txconsul.testing import MemoryAgent, MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC, Body

ROOT = "root"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT}}
#: The address of a host without an agent.
OTHER_HOST = "10.20.0.5"
#: The most simulated seconds that a measurement waits for anything.
SECONDS_MAX = 1000


def with_setting(configuration: Mapping[str, Any], key: str, value: object) -> dict[str, Any]:
    """Return a copy of a configuration with one more setting. The key has dots."""
    name, _, rest = key.partition(".")
    return {**configuration, name: with_setting(configuration.get(name, {}), rest, value) if rest else value}


class Trial:
    """A cluster in which one duration differs from its default."""

    def __init__(self, case: Files, key: str, seconds: float, by_reload: bool) -> None:
        self.case, self._key, self._value, self._by_reload = case, key, f"{seconds}s", by_reload

    def create(self, servers: int = 1, clients: int = 0, datacenters: int = 1, **needed: Any) -> MemoryCluster:
        """Create the cluster. C{needed} has the settings without which the duration has no use."""
        names = [f"dc{number + 1}" for number in range(datacenters)]
        self.cluster = MemoryCluster(servers, clients, datacenters=names, configuration=needed)
        self.server = self.cluster["server1"]
        return self.cluster

    def configure(self, agent: MemoryAgent) -> None:
        """Give the setting to an agent."""
        agent.configuration = with_setting(agent.configuration, self._key, self._value)

    def run(self, only: str = "") -> MemoryCluster:
        """Start the cluster. The agents whose names start with C{only} get the setting."""
        agents = [agent for name, agent in self.cluster.agents.items() if name.startswith(only)]
        if self._by_reload:
            self.cluster.start().advance(3)
        for agent in agents:
            self.configure(agent)
            if self._by_reload:
                self.ask(agent, "PUT", "agent/reload")
        self.cluster.start().advance(0 if self._by_reload else 3)
        return self.cluster

    def start(self, servers: int = 1, clients: int = 0, datacenters: int = 1, **needed: Any) -> MemoryCluster:
        """Create the cluster and start it. All agents get the setting."""
        self.create(servers, clients, datacenters, **needed)
        return self.run()

    def end(self) -> None:
        """Kill the agents."""
        for agent in self.cluster.agents.values():
            agent.kill()

    def ask(self, agent: MemoryAgent, method: str, path: str, body: Body = b"") -> Any:
        """Send a request that must succeed, and return the JSON of the response."""
        response = agent.ask(method, f"/v1/{path}", body, {"X-Consul-Token": ROOT})
        self.case.assertEqual(response.status, 200, response.body)
        return response.json() if response.body else None

    def time_until(self, condition: Callable[[], object], step: float = 0.25) -> float:
        """Return the seconds until a condition is true. It is checked after each step."""
        started = self.cluster.clock.now
        while not condition():
            self.case.assertLess(self.cluster.clock.now - started, SECONDS_MAX, "it never happened")
            self.cluster.advance(step)
        return self.cluster.clock.now - started

    def time_of(self, agent: MemoryAgent, method: str, path: str, status: int) -> float:
        """Return the seconds until the response to a request, which must have this status."""
        started = self.cluster.clock.now
        response = self.cluster.result(agent.request(method, f"/v1/{path}"), SECONDS_MAX)
        self.case.assertEqual(response.status, status, response.body)
        return self.cluster.clock.now - started

    def gap_between(self, observe: Callable[[], object], step: float = 0.25) -> float:
        """Return the seconds between the next two changes of a value."""
        for _ in range(2):
            before = observe()
            seconds = self.time_until(lambda before=before: observe() != before, step)  # type: ignore[misc]
        return seconds


class Connection(Protocol):
    """A client that never responds. It records when the agent last sent something, and when it closed."""

    def __init__(self, trial: Trial, port: int, sent: bytes) -> None:
        self._clock = trial.cluster.clock
        self.opened = self.received = self._clock.now
        self.closed = 0.0
        trial.cluster.result(trial.cluster.client.connect(f"tcp:server1:{port}", Factory.forProtocol(lambda: self)))
        self.transport.write(sent)  # type: ignore[union-attr]
        trial.time_until(lambda: self.closed)

    def dataReceived(self, data: bytes) -> None:
        self.received = self._clock.now

    def connectionLost(self, reason: object = None) -> None:
        self.closed = self._clock.now


class SilentHost(Factory, DatagramProtocol):
    """A host that never responds. It records the times of the datagrams and connections that arrive at a port."""

    protocol, noisy = Protocol, False

    def __init__(self, cluster: MemoryCluster, port: int, name: str = "other", address: str = OTHER_HOST) -> None:
        self._clock = cluster.clock
        self.datagrams: list[tuple[float, bytes]] = []
        self.connections: list[float] = []
        self.network = cluster.wire.host(name, address)
        self.network.listen(f"tcp:{port}", self)
        self.network.datagrams(f"udp:{port}", self)

    def datagramReceived(self, datagram: bytes, addr: object) -> None:
        self.datagrams.append((self._clock.now, datagram))

    def buildProtocol(self, addr: Any) -> None:
        """Close the connection at once."""
        self.connections.append(self._clock.now)


# ---- connections ----


def connection_closed(port: int, sent: bytes = b"") -> Callable[[Trial], float]:
    """Measure how long the agent keeps the connection of a client that sends this and no more."""

    def measure(trial: Trial) -> float:
        tls = {"https": trial.case.files(SERVER)} if port == 8501 else {}
        trial.start(ports={"https": 8501 if tls else -1, "serf_wan": -1}, tls=tls)
        connection = Connection(trial, port, sent)
        return connection.closed - connection.opened

    return measure


def _silent_envoy(trial: Trial) -> Connection:
    trial.start(ports={"grpc": 8502, "serf_wan": -1})
    return Connection(trial, 8502, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0")


def envoy_pinged(trial: Trial) -> float:
    connection = _silent_envoy(trial)
    return connection.received - connection.opened


def envoy_closed_after_ping(trial: Trial) -> float:
    connection = _silent_envoy(trial)
    return connection.closed - connection.received


# ---- requests ----


def query_ends(wait: str) -> Callable[[Trial], float]:
    """Measure how long a blocking query waits at a client agent."""

    def measure(trial: Trial) -> float:
        client = trial.start(1, 1)["client1"]
        return trial.time_of(client, "GET", f"kv/a?index=9999{wait}", 404)

    return measure


def write_without_leader_fails(trial: Trial) -> float:
    cluster = trial.start(2)
    cluster["server2"].kill()
    cluster.advance(20)
    return trial.time_of(trial.server, "PUT", "kv/a", 500)


def write_to_slow_server_fails(trial: Trial) -> float:
    client = trial.start(1, 1)["client1"]
    trial.server.disk.sync_seconds = lambda: SECONDS_MAX
    return trial.time_of(client, "PUT", "kv/a", 500)


def stale_reads_end(is_served: Callable[[Trial], bool]) -> Callable[[Trial], float]:
    """Measure how long a server that has lost the leader still serves a read."""

    def measure(trial: Trial) -> float:
        cluster = trial.start(2)
        leader, trial.server = sorted(cluster.servers, key=lambda server: not server.leads)
        leader.kill()
        started = asked = cluster.clock.now
        while is_served(trial) and asked - started < SECONDS_MAX:
            cluster.advance(0.5)
            asked = cluster.clock.now
        return asked - started

    return measure


def lists_nodes(trial: Trial) -> bool:
    return trial.server.ask("GET", "/v1/catalog/nodes").status == 200


def resolves_node(trial: Trial) -> bool:
    return bool(trial.cluster.result(look_up(trial.server, "server1.node.consul")).answer)


def shortest_session(trial: Trial) -> float:
    client = trial.start(1, 1)["client1"]
    return next(
        ttl for ttl in range(1, 60) if client.ask("PUT", "/v1/session/create", {"TTL": f"{ttl}s"}).status == 200
    )


def permission_ends(changed: str) -> Callable[[Trial], float]:
    """Measure how long a client agent keeps a permission that a token has by the policy of its role."""

    def measure(trial: Trial) -> float:
        client, server = trial.start(1, 1, acl=ACL)["client1"], trial.server
        policy = trial.ask(server, "PUT", "acl/policy", {"Name": "p", "Rules": 'agent_prefix "" { policy = "read" }'})
        role = trial.ask(server, "PUT", "acl/role", {"Name": "r", "Policies": [{"Name": "p"}]})
        token = trial.ask(server, "PUT", "acl/token", {"Roles": [{"Name": "r"}]})

        def is_refused() -> bool:
            return client.ask("GET", "/v1/agent/metrics", b"", {"X-Consul-Token": token["SecretID"]}).status == 403

        trial.case.assertFalse(is_refused())
        id = {"policy": policy["ID"], "role": role["ID"], "token": token["AccessorID"]}[changed]
        trial.ask(server, "PUT", f"acl/{changed}/{id}", {"Name": changed[0]} if changed != "token" else {"Roles": []})
        return trial.time_until(is_refused, 1)

    return measure


# ---- DNS ----


def time_to_live(name: str) -> Callable[[Trial], float]:
    """Measure how long a resolver may keep the answer for a name."""

    def measure(trial: Trial) -> float:
        cluster = trial.start()
        return float(cluster.result(look_up(trial.server, name)).answer[0].ttl)

    return measure


def next_recursor_asked(trial: Trial) -> float:
    cluster = trial.create(recursors=[OTHER_HOST, "10.20.0.6"])
    first, second = SilentHost(cluster, 53), SilentHost(cluster, 53, "second", "10.20.0.6")
    trial.run().result(look_up(trial.server, "example.com"))
    return second.datagrams[0][0] - first.datagrams[0][0]


def cached_answer_replaced(trial: Trial) -> float:
    """The agent does not follow the changes of a prepared query's result, so only its age ends it."""
    client = trial.start(1, 1, dns_config={"use_cache": True})["client1"]
    instance = {"Node": "db", "Address": OTHER_HOST, "Service": {"Service": "db"}}
    trial.ask(client, "PUT", "catalog/register", instance)
    trial.ask(client, "POST", "query", {"Name": "db", "Service": {"Service": "db"}})

    def addresses() -> list[object]:
        return [answer.data for answer in trial.cluster.result(look_up(client, "db.query.consul")).answer]

    before = addresses()
    trial.ask(client, "PUT", "catalog/register", {**instance, "Address": "10.20.0.6"})
    return trial.time_until(lambda: addresses() != before)


# ---- gossip ----


def _two_members(trial: Trial, is_wan: bool, only: str = "server1") -> MemoryAgent:
    """Start C{server1} and another member of one of its pools, and return that."""
    cluster = trial.create(1, 0, 2) if is_wan else trial.create(1, 1)
    trial.run(only).advance(10)
    return cluster["dc2-server1" if is_wan else "client1"]


def _silent_member(trial: Trial, is_wan: bool) -> SilentHost:
    """Return what C{server1} has sent to a member that no longer responds."""
    other = _two_members(trial, is_wan)
    other.kill(silent=True)
    host = SilentHost(trial.cluster, 8302 if is_wan else 8301, other.name, other.address)
    trial.cluster.advance(30)
    return host


def probes_repeated(is_wan: bool) -> Callable[[Trial], float]:
    """Measure the time between the pings to a healthy member."""

    def measure(trial: Trial) -> float:
        other = _two_members(trial, is_wan)
        assert other.agent is not None
        port, pings = other._network.port_at("UDP", other.address, 8302 if is_wan else 8301), []
        take = port.take

        def record(data: bytes, sender: tuple[str, int]) -> None:
            if b"SourceNode" in data:
                pings.append(trial.cluster.clock.now)
            take(data, sender)

        trial.case.patch(port, "take", record)
        trial.time_until(lambda: len(pings) > 3)
        return median(later - earlier for earlier, later in pairwise(pings))

    return measure


def probe_repeated_by_tcp(is_wan: bool) -> Callable[[Trial], float]:
    """Measure the time from a ping without a response to the ping over TCP."""

    def measure(trial: Trial) -> float:
        host = _silent_member(trial, is_wan)
        pings = [time for time, data in host.datagrams if b"SourceNode" in data]
        return next(time for time in host.connections if time > pings[0]) - pings[0]

    return measure


def gossip_repeated(is_wan: bool) -> Callable[[Trial], float]:
    """Measure the time between the messages that tell a member that it is suspected."""

    def measure(trial: Trial) -> float:
        times = [time for time, data in _silent_member(trial, is_wan).datagrams if b"SourceNode" not in data]
        return min(later - earlier for earlier, later in pairwise(times))

    return measure


def failed_member_removed(is_wan: bool, only: str = "server1") -> Callable[[Trial], float]:
    """Measure how long C{server1} lists a member as failed."""

    def measure(trial: Trial) -> float:
        other = _two_members(trial, is_wan, only)
        other.kill()

        def statuses() -> list[int]:
            members = trial.ask(trial.server, "GET", "agent/members" + "?wan=1" * is_wan)
            return [member["Status"] for member in members if member["Addr"] == other.address]

        trial.time_until(lambda: statuses() == [4], 2)
        return trial.time_until(lambda: not statuses(), 2)

    return measure


def join_repeated(key: str, port: int) -> Callable[[Trial], float]:
    """Measure the time between the attempts to join a host that refuses them, once the early attempts are over."""

    def measure(trial: Trial) -> float:
        host = SilentHost(trial.create(ports={}, **{key: [OTHER_HOST]}), port)
        trial.run().advance(200)
        return trial.gap_between(lambda: len(host.connections))

    return measure


# ---- servers ----


def leaving_server_ends(trial: Trial) -> float:
    trial.start()
    trial.server.request("PUT", "/v1/agent/leave")
    return trial.time_until(lambda: not trial.server.is_up)


def new_server_votes(trial: Trial) -> float:
    cluster = trial.start()
    cluster.advance(40)  # a young leader does not wait
    cluster.add().start()
    return trial.time_until(
        lambda: (
            sum(one["Voter"] for one in trial.ask(trial.server, "GET", "operator/raft/configuration")["Servers"]) > 1
        )
    )


def silent_follower_unhealthy(trial: Trial) -> float:
    """The follower gossips and responds, but reports that it no longer hears from the leader."""
    cluster = trial.start(2)
    cluster.advance(5)
    follower, leader = sorted(cluster.servers, key=lambda server: server.leads)
    assert follower.agent is not None
    started = cluster.clock.now
    trial.ask(leader, "GET", "operator/autopilot/health")
    trial.case.patch(follower.agent.server.consensus, "last_contact", lambda: cluster.clock.now - started)
    return trial.time_until(lambda: leader.ask("GET", "/v1/operator/autopilot/health").status != 200)


def snapshot_index(trial: Trial) -> str:
    """Return the index of the first server's last Raft snapshot."""
    assert trial.server.agent is not None
    return trial.server.agent.delegate.stats()["raft"]["last_snapshot_index"]


def raft_snapshot_repeated(trial: Trial) -> float:
    trial.start(raft_snapshot_threshold=1)

    def write_and_get_index() -> object:
        trial.ask(trial.server, "PUT", "kv/a")
        return snapshot_index(trial)

    return trial.gap_between(write_and_get_index, 1)


def archive_repeated(trial: Trial) -> float:
    path = os.path.abspath(trial.case.mktemp())
    os.makedirs(path)
    trial.start(snapshot_agent={"local_storage": {"path": path}})
    return trial.gap_between(lambda: sorted(os.listdir(path)))


def key_event_dropped(trial: Trial) -> float:
    trial.start(kv_events={"enabled": True})
    index = trial.ask(trial.server, "GET", "txconsul/kv/events")["Index"]

    def write_and_read() -> int:
        trial.ask(trial.server, "PUT", "kv/a")
        return trial.server.ask("GET", f"/v1/txconsul/kv/events?from={index}").status

    return trial.time_until(lambda: write_and_read() != 200, 5)


def gateways_updated(trial: Trial) -> float:
    trial.start()
    ports = iter(range(1000, 9000))

    def move_and_get_state() -> object:
        service = {"Service": "gateway", "Kind": "mesh-gateway", "Port": next(ports)}
        trial.ask(trial.server, "PUT", "catalog/register", {"Node": "g", "Address": OTHER_HOST, "Service": service})
        return trial.ask(trial.server, "GET", "internal/federation-states")

    move_and_get_state()
    return trial.gap_between(move_and_get_state, 0.1)


# ---- checks and metrics ----


def check_output_synced(trial: Trial) -> float:
    trial.start()
    trial.ask(trial.server, "PUT", "agent/check/register", {"Name": "c", "TTL": "1h"})
    trial.ask(trial.server, "PUT", "agent/check/pass/c?note=first")
    trial.cluster.advance(2)
    trial.ask(trial.server, "PUT", "agent/check/pass/c?note=second")
    return trial.time_until(lambda: "second" in str(trial.ask(trial.server, "GET", "health/node/server1")), 2)


def critical_sidecar_deregistered(trial: Trial) -> float:
    trial.start()
    service = {"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}}
    trial.ask(trial.server, "PUT", "agent/service/register", service)
    return trial.time_until(lambda: "web-sidecar-proxy" not in trial.ask(trial.server, "GET", "agent/services"), 5)


def _probe_external_node(trial: Trial) -> None:
    meta = {"external-node": "true", "external-probe": "true"}
    trial.ask(trial.server, "PUT", "catalog/register", {"Node": "db", "Address": OTHER_HOST, "NodeMeta": meta})


def external_node_pinged(trial: Trial) -> float:
    pings: list[str] = []
    cluster = trial.create(external_checks={"enabled": True})
    SilentHost(cluster, 80)
    ping = MemoryNetwork.ping
    patch = trial.case.patch(MemoryNetwork, "ping", lambda network, to: pings.append(to) or ping(network, to))
    trial.run()
    patch.restore()  # the agent keeps the method that it has got
    _probe_external_node(trial)
    cluster.advance(20)
    return trial.gap_between(lambda: len(pings))


def external_node_removed(trial: Trial) -> float:
    trial.start(external_checks={"enabled": True})
    _probe_external_node(trial)
    trial.time_until(lambda: "critical" in str(trial.ask(trial.server, "GET", "health/node/db")), 2)
    return trial.time_until(lambda: trial.ask(trial.server, "GET", "catalog/node/db") is None, 2)


def unused_metric_removed(trial: Trial) -> float:
    trial.start()
    trial.ask(trial.server, "PUT", "event/fire/deploy")
    trial.cluster.advance(1)
    return trial.time_until(
        lambda: "deploy" not in trial.server.ask("GET", "/v1/agent/metrics?format=prometheus").text, 10
    )


# ---- log files ----


def _file_rotated(trial: Trial, start: Callable[[str], Callable[[], object]]) -> float:
    """Measure the time between rotations. C{start} gets the file's path, and returns a function that writes a line."""
    directory = os.path.abspath(trial.case.mktemp())
    os.makedirs(directory)
    defaults = {**LogFile.__init__.__kwdefaults__, "now_ns": lambda: int(trial.cluster.clock.now * SECOND)}
    trial.case.patch(LogFile.__init__, "__kwdefaults__", defaults)
    write = start(os.path.join(directory, "lines.log"))
    write()

    def write_and_count() -> int:
        write()
        return len(os.listdir(directory))

    return trial.gap_between(write_and_count, 1)


def log_rotated(trial: Trial) -> float:
    def start(path: str) -> Callable[[], object]:
        trial.start(log_file=path)
        assert trial.server.agent is not None
        file = log_file(trial.server.agent.reloading.current)  # an agent in memory opens none itself
        assert file is not None
        trial.case.addCleanup(file.close)
        return lambda: file.write("line\n")

    return _file_rotated(trial, start)


def audit_log_rotated(trial: Trial) -> float:
    def start(path: str) -> Callable[[], object]:
        trial.start(audit={"enabled": True, "sink": {"*": {"path": path}}})
        return lambda: trial.ask(trial.server, "PUT", "kv/a")

    return _file_rotated(trial, start)


# ---- auto_config ----


def jwt_valid(claims: Callable[[int, int], dict[str, int]]) -> Callable[[Trial], float]:
    """Measure the most seconds with which a server accepts a JWT. C{claims} gets the time and those seconds."""

    def measure(trial: Trial) -> float:
        trial.create(auto_config=authorization(), tls={"internal_rpc": trial.case.files(SERVER) | VERIFIED})
        trial.run()
        agent = trial.server.agent
        assert agent is not None
        now = int(BEGAN_UTC + trial.cluster.clock.now)

        def is_refused(seconds: int) -> bool:
            times = {"nbf": None, "exp": None} | claims(now, seconds)
            body = encode_request(InitialConfigurationRequest(node="web", jwt=intro_token("web", **times)))
            dialer, peer = Dialer(trial.cluster.client, agent.tls.outgoing), Peer("server1", "server1:8300", "dc1")
            try:
                trial.cluster.result(one_shot_call(dialer, trial.cluster.clock, peer, AUTO_CONFIG, body, 10))
            except RemoteError as error:
                trial.case.assertIn("validation failed", str(error))
                return True
            return False

        return bisect_left(range(512), True, key=is_refused) - 1

    return measure
