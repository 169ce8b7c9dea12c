"""An election, or loading a server's own snapshot, changes no replicated data."""

from io import BytesIO
from random import Random

from twisted.internet.defer import gatherResults
from twisted.trial.unittest import SynchronousTestCase

from tests import seeds, slow
from tests.api.methods.command_samples import START, Commands
from tests.simulation.random_writes import QUERIES, random_write, registration
from tests.state.driving import Driven
from txconsul.basics.steps import finish
from txconsul.leader.repairs import repairs
from txconsul.state.machine import StateMachine
from txconsul.testing import MemoryCluster

READS = (
    *("internal/ui/services", "internal/ui/nodes", "catalog/services", "catalog/gateway-services/exit"),
    *(f"health/{kind}/{name}" for kind in ("service", "connect", "checks") for name in ("web", "db")),
)


def all_rows(store):
    """Return the rows of all tables, with the index table and imported data, by peer, table and key."""
    parts = (store.tables, *store.tables.imported.values())
    return {
        (part.peer, table.name, key): row for part in parts for table in part.all() for key, row in table.rows.items()
    }


def restored(machine):
    """Return a state machine that has loaded the snapshot of this one."""
    copy = StateMachine()
    finish(copy.restore(BytesIO(b"".join(machine.freeze()))))
    return copy


def catalog_write(rng):
    """Return a registration at one node, so that it often replaces an instance. Some are transactions."""
    method, target, body = registration(rng)
    if "Service" in body and rng.random() < 0.4:
        operation = {"Verb": rng.choice(("set", "set", "delete")), "Node": "one", "Service": body["Service"]}
        return method, "txn", [{"Service": operation}]
    return method, target, {**body, "Node": "one"}


@slow
class RandomWriteTests(SynchronousTestCase):
    def assertSame(self, one, other, seed):
        differences = {key: (one.get(key), other.get(key)) for key in one | other if one.get(key) != other.get(key)}
        self.assertEqual(differences, {}, f"seed {seed}")

    def test_restOfLog(self):
        """A server that loads a snapshot and applies the rest of the log has the rows of one that applied it all."""
        for seed in seeds("rest-of-log", 10, sample=1):
            replayed = Driven()
            commands = Commands(Random(seed), replayed.store)
            for command in START:
                replayed.apply(*command)
            for _ in range(12):
                loaded = Driven(restored(replayed.machine))
                loaded.index = replayed.index
                for _ in range(20):
                    command = commands.any()
                    replayed.apply(*command)
                    loaded.apply(*command)
                    self.assertSame(all_rows(replayed.store), all_rows(loaded.store), seed)

    def test_cluster(self):
        """Overlapping writes leave nothing to repair. Rows and responses stay after a restore and an election."""
        for seed in seeds("unchanged-data", 3):
            with MemoryCluster(servers=3, clients=1, seed=seed, configuration={"disable_coordinates": True}) as cluster:
                cluster.advance(30)
                self.write(cluster, seed)
                leader = cluster.leader()
                rows, responses = all_rows(leader.agent.server.store), self.read(leader)
                machine = leader.agent.server.machine
                finish(machine.restore(BytesIO(b"".join(machine.freeze()))))
                leader.ask("POST", "/v1/operator/raft/transfer-leader")
                cluster.advance(10)
                self.assertNotIn(cluster.leader(), (None, leader))
                for server in cluster.servers:
                    self.assertSame(rows, all_rows(server.agent.server.store), seed)
                    self.assertSame(responses, self.read(server), seed)

    def read(self, server):
        return {target: server.ask("GET", f"/v1/{target}?stale").json() for target in READS}

    def write(self, cluster, seed):
        rng, leader, agents = Random(seed), cluster.leader(), [*cluster.servers, *cluster.clients]
        server = leader.agent.server
        ids = {name: leader.ask("POST", "/v1/query", {"Name": name, **QUERIES[name]}).json()["ID"] for name in QUERIES}
        for number in range(40):
            writes = [rng.choice((catalog_write(rng), random_write(rng, ids))) for _ in range(rng.randint(1, 8))]
            sent = [rng.choice(agents).request(method, f"/v1/{target}", body) for method, target, body in writes]
            cluster.result(gatherResults(sent))
            found = filter(None, repairs(server.store, is_primary=True, may_skip_validation=True))
            self.assertEqual([repair.subject for repair in found], [], f"seed {seed}: {writes}")
            if number % 5 == 0:
                self.read(leader)  # it fills the caches
                self.assertSame(all_rows(server.store), all_rows(restored(server.machine).store), seed)
