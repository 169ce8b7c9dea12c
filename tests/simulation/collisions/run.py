"""
Sends colliding writes to a server in memory, over HTTP, so that only accepted commands count.

Blocking queries wait meanwhile. Each entry is also applied from its bytes to a follower, and to a copy that was
restored from a snapshot. The rules:

  - nothing raises, in a command, a woken read or a response;
  - all three have the same results and rows, and the same indexes as a state that is rebuilt from these rows;
  - after everything was deleted, only the rows of the server itself are left.
"""

import io
import json
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

from twisted.python.failure import Failure

from tests.simulation.collisions.writes import IDS, IMPORT, CollidingWrites, Request, escaped
from txconsul.basics.steps import finish
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.codec.json import from_json
from txconsul.records.command import IGNORABLE, Command
from txconsul.state.commands import encode_command
from txconsul.state.db.sorted_rows import OrderedRows
from txconsul.state.db.table import Index
from txconsul.state.machine import StateMachine
from txconsul.state.snapshot import PAUSE, frozen_values
from txconsul.testing import MemoryCluster

WRITES_OF_ROUND = 40
READS = """
    catalog/nodes?near=@ catalog/services catalog/service/@ catalog/connect/@?merge-central-config catalog/node/@
    catalog/gateway-services/@ catalog/node-services/@?merge-central-config health/service/@ health/connect/@
    health/ingress/@ health/checks/@ health/node/@ health/state/any health/service/@?peer=a discovery-chain/@
    internal/ui/services internal/ui/nodes internal/ui/node/@ internal/ui/service-topology/@?kind=
    internal/ui/service-topology/@?kind=ingress-gateway internal/ui/service-topology/@?kind=api-gateway
    internal/ui/gateway-services-nodes/@ internal/ui/gateway-intentions/@ internal/ui/exported-services?peer=a
    internal/ui/services?peer=a exported-services imported-services peerings connect/intentions operator/usage
    connect/intentions/match?by=source&name=@ config/service-intentions config/bound-api-gateway config/http-route
    kv/?recurse session/list query query/@/execute coordinate/nodes acl/tokens acl/roles acl/policies
    txconsul/health/failing txconsul/health/changes txconsul/timeline
""".split()  # noqa: SIM905
ACL = {"enabled": True, "default_policy": "allow", "tokens": {"initial_management": "root"}}
CONFIGURATION = {"acl": ACL, "ports": {"grpc_tls": 8503}}
#: The most rows that stay in a table after everything was deleted.
ROWS_OF_THE_SERVER = {"system-metadata": 99, "free-virtual-ips": 2, "acl-tokens": 2, "acl-policies": 2}
ROWS_OF_THE_SERVER |= dict.fromkeys(["nodes", "services", "checks", "coordinates", "autopilot-config"], 1)
ROWS_OF_THE_SERVER |= dict.fromkeys(
    ["connect-ca-roots", "connect-ca-builtin", "connect-ca-config", "federation-states"], 1
)


def rows_of(machine: StateMachine) -> set[tuple[int, bytes]]:
    """Return the records that a snapshot would have."""
    values = frozen_values(machine.store)
    return {(type_, pack(value)) for type_, some in values for value, weight in some if weight != PAUSE}


def derived(tables: Any) -> Iterator[tuple[str, object]]:
    """Yield each item of each index, and of all else that follows a table."""
    finish(tables.chain_summaries.update_in_steps())
    names = tables.upstream_names
    holders = [tables, tables.acl, tables.chain_summaries, tables.expiring_keys, names.services, names.destinations]
    for holder in (*holders, names.imported, tables.nodes_in_order, tables.services_in_order, tables.checks_in_order):
        for field in getattr(holder, "__slots__", None) or vars(holder):
            part, label = getattr(holder, field), f"{tables.peer}:{type(holder).__name__}.{field}"
            if isinstance(part, Index):
                yield from ((label, (name, *part.keys(name))) for name in part.names())
            elif isinstance(part, OrderedRows) or field in ("invalid", "not_exportable"):
                yield from ((label, key) for key in part)
    yield from (("tags", (name, *tags)) for name, tags in tables.service_tags.all().items())
    yield from (("usage", item) for item in tables.usage.counts.items() if item[1])
    yield from (("decisions", (name, *item)) for name in "aAb*" for item in names.decisions.of(name).items())
    yield from (("expiring tokens", tables.acl.expiring.first(local=local)) for local in (False, True))
    for imported in tables.imported.values():
        yield from derived(imported)


def require_equal(what: str, ours: set[Any], theirs: set[Any]) -> None:
    assert ours == theirs, f"{what}: {[*ours - theirs][:2]} != {[*theirs - ours][:2]}"


class CollisionRun:
    """
    One server, and the two copies of its state.

    @ivar commands: the types of the entries that were applied and not refused.
    """

    def __init__(self, cluster: MemoryCluster, logged: Callable[[], list[Failure]]) -> None:
        """@param logged: returns the errors that were logged since its last call."""
        self.cluster, self.agent, self.logged = cluster, cluster.servers[0], logged
        self.commands: set[Command] = set()
        cluster.advance(1)
        self.server = self.agent.agent.server
        self.machine, self.tables = self.server.machine, self.server.machine.store.tables
        self.follower, self.restored = self.copy(), self.copy()
        self.apply_at_leader, self.machine.apply = self.machine.apply, self.apply
        self.requests = CollidingWrites(Random(cluster.seed), self.tables)

    def copy(self) -> StateMachine:
        machine = StateMachine()
        finish(machine.restore(io.BytesIO(b"".join(self.machine.freeze()))))
        return machine

    def apply(self, index: int, data: bytes, record: object) -> object:
        result = self.apply_at_leader(index, data, record)
        for machine in (self.follower, self.restored):
            theirs = machine.apply(index, data, None)
            machine.applied(index)
            assert isinstance(theirs, Exception) == isinstance(result, Exception), f"results: {result} != {theirs}"
        if not isinstance(result, Exception):
            self.commands.add(Command(data[0] & ~IGNORABLE))
        return result

    def start(self, method: str, path: str, body: Any = None) -> Any:
        data = b"" if body is None else json.dumps(body).encode()
        return self.agent.request(method, f"/v1/{path}", data, {"X-Consul-Token": "root"}).addErrback(lambda _: None)

    def send(self, method: str, path: str, body: Any = None) -> None:
        self.cluster.result(self.of_peer(path, body) if method == IMPORT else self.start(method, path, body))
        self.require_no_failure(f"{method} {path} {body!a}")

    def of_peer(self, path: str, body: Any) -> Any:
        """Propose what the stream of a cluster peer would."""
        for part in (body, body.get("Service", {}), *body.get("Checks", ())):
            part["PeerName"] = "a"
        is_removal = path.endswith("deregister")
        type_, kind = (Command.DEREGISTER, DeregisterRequest) if is_removal else (Command.REGISTER, RegisterRequest)
        record = from_json(kind, body)
        return self.server.consensus.propose(encode_command(type_, record), record).addErrback(lambda _: None)

    def require_no_failure(self, after: str) -> None:
        for failure in filter(None, [*self.logged(), self.agent.failure]):
            raise AssertionError(f"after {after}:\n{failure.getTraceback()}")

    def compare(self) -> None:
        """Compare the copies with the server, and continue with a newly restored one."""
        rebuilt, rows = self.copy(), rows_of(self.machine)
        for machine in (self.follower, self.restored, rebuilt):
            require_equal("rows", rows, rows_of(machine))
        require_equal("indexes", {*derived(self.tables)}, {*derived(rebuilt.store.tables)})
        self.restored = rebuilt

    def write(self, rounds: int) -> None:
        """Send writes, and compare the states after each round."""
        requests = self.requests
        for _ in range(rounds):
            for read in requests.random.sample(READS, 8):  # each change wakes them, and they respond after the writes
                path = read.replace("@", escaped(requests.name()))
                self.start("GET", f"{path}{'&' if '?' in path else '?'}index=999999&wait=5s")
            for _ in range(WRITES_OF_ROUND):
                self.send(*requests.next())
            self.cluster.advance(12)
            self.require_no_failure("a pause")
            self.compare()

    def removals(self) -> Iterator[Request]:
        tables, acl = self.tables, self.tables.acl
        yield "DELETE", "kv/?recurse", None
        for method, part in (("PUT", tables), *[(IMPORT, part) for part in tables.imported.values()]):
            yield from ((method, "catalog/deregister", {"Node": name}) for name in part.nodes.rows if name != "server1")
        for (kind, _), entry in tables.config_entries.rows.items():
            yield "DELETE", f"config/{kind}/{escaped(entry.entry_name)}", None
        for path, table in {
            "query": tables.prepared_queries,
            "acl/policy": acl.policies,
            "acl/role": acl.roles,
        }.items():
            yield from (("DELETE", f"{path}/{row.id}", None) for row in table.rows.values())
        yield from (("PUT", f"session/destroy/{id}", None) for id in tables.sessions.rows)
        yield from (("DELETE", f"acl/auth-method/{row.name}", None) for row in acl.auth_methods.rows.values())
        yield from (("DELETE", f"acl/token/{id}", None) for id in IDS)
        yield from (("DELETE", f"peering/{row.name}", None) for row in tables.peerings.rows.values())

    def delete_all(self) -> None:
        """Delete every object, and require that no row of it is left."""
        before = None
        while before != (before := [*self.removals()]):  # some config entries must go before others
            for request in before:
                self.send(*request)
            self.cluster.advance(1)
        self.compare()
        left = {table.name: [*table.rows] for table in self.tables.all() if len(table)}
        # Virtual addresses can outlive their services. A chain that is broken by letter case stays, as in Consul.
        for name in ("index", "tombstones", "service-virtual-ips", "config-entries"):
            left.pop(name, None)
        for name, keys in left.items():
            assert len(keys) <= ROWS_OF_THE_SERVER.get(name, 0), f"left in {name}: {keys}"
