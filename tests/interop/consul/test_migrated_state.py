"""
The last steps of C{docs/migrating.md}, after one server has applied Consul's log and another has loaded its snapshot.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

from typing import Any

from tests.interop.consul.beside_consul import consul
from tests.real.migrated_node import TXCONSUL, Node
from tests.real.process import ProcessTestCase


def proxy(name: str) -> dict[str, Any]:
    """Return the registration of a service's proxy."""
    service = {
        "Service": f"{name}-proxy",
        "Kind": "connect-proxy",
        "Port": 1,
        "Proxy": {"DestinationServiceName": name},
    }
    return {"Node": "app", "Address": "127.0.0.1", "Service": service}


class MigratedStateTests(ProcessTestCase):
    def setUp(self) -> None:
        """Start Consul, and a server that follows its log from the start."""
        program = (consul(),)
        super().setUp()
        # With its default backend, Consul still sends a short log after a snapshot.
        short_log = {"raft_trailing_logs": 1, "raft_logstore": {"backend": "boltdb"}}
        self.theirs = Node(self, "theirs", server=True, bootstrap=True, **short_log)
        self.theirs.start(program)
        self.by_log = self.add("by-log")
        self.theirs.put("catalog/register", proxy("web"))

    def add(self, name: str) -> Node:
        node = Node(self, name, server=True, retry_join=[self.theirs.host])
        node.start(TXCONSUL)
        self.wait_for_vote(node)
        return node

    def wait_for_vote(self, node: Node) -> None:
        def votes() -> bool:
            servers = (node.request("GET", "operator/raft/configuration?stale") or {}).get("Servers") or ()
            return any(server["Node"] == node.name and server["Voter"] for server in servers)

        self.comes(votes, True)

    def finish_migration(self) -> None:
        """Add a server that gets Consul's snapshot, and let Consul leave."""
        self.theirs.run("snapshot", "save", str(self.directory / "consul.snap"))
        self.by_snapshot = self.add("by-snapshot")
        stats = [node.request("GET", "agent/self")["Stats"]["raft"] for node in (self.by_log, self.by_snapshot)]
        self.assertEqual([one["last_snapshot_index"] != "0" for one in stats], [False, True])
        self.theirs.run("leave")
        self.by_log.put("kv/migrated", "yes")

    def verify(self) -> tuple[int, str]:
        process = self.by_log.start_command("doctor", "-verify-state")
        return process.wait(), " ".join(process.output.split())

    def test_equal(self) -> None:
        """
        After a migration from Consul, verification finds the same state at the server that replayed the log and at the
        one that received a snapshot.
        """
        self.finish_migration()
        status, text = self.verify()
        self.assertEqual((status, text.endswith("by-log, by-snapshot")), (0, True), text)

    def test_repair(self) -> None:
        """Different virtual addresses are found, and the repair gives both servers those of the chosen one."""
        for names in (("mail", "billing", "search"), ("search",)):
            services = [{"Name": name} for name in names]
            self.theirs.put("config", {"Kind": "terminating-gateway", "Name": "egress", "Services": services})
        self.theirs.put("catalog/register", proxy("orders"))
        self.finish_migration()
        status, text = self.verify()
        self.assertEqual((status, "The table service-virtual-ips" in text), (2, True), text)
        chosen, other = self.by_snapshot, self.by_log
        wanted = chosen.request("GET", "catalog/connect/orders?stale")[0]["ServiceTaggedAddresses"]
        if not chosen.request("GET", "status/leader").startswith(f"{chosen.host}:"):
            id = chosen.request("GET", "agent/self")["Config"]["NodeID"]
            chosen.run("operator", "raft", "transfer-leader", f"-id={id}")
        other.run("leave")
        other.settings["retry_join"] = [chosen.host]
        other.replace(TXCONSUL)
        self.wait_for_vote(other)
        self.assertEqual(self.verify()[0], 0)
        self.assertEqual(other.request("GET", "catalog/connect/orders?stale")[0]["ServiceTaggedAddresses"], wanted)
