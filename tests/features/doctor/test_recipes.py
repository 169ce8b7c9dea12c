"""Follows the recipes of the page on troubleshooting, with the commands that it prints, until nothing is wrong."""

import re
import shlex
import shutil
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import long_search, slow
from tests.agent.certificates.lockout import use_cluster_time
from tests.agent.damage.deployment_case import DeploymentTestCase
from tests.agent.damage.deployments import BY_HAND, INVITATION, KEYS, THREE, Kind
from tests.features.doctor.faults import UNKNOWN, FaultTestCase, Operator, SecuredFaultTestCase

DOCS = Path(__file__).parents[3] / "docs"
#: The test of each section of the page that tells how to repair something.
RECIPES = {
    "A server was removed": "test_removed_server",
    "Damaged files": "test_damagedFiles",
    "Start with an empty data directory": "test_damagedFile",
    "Less protection than before": "test_lessProtection",
    "Full disk": "test_fullDisk",
    "Two clusters in one datacenter": "test_twoClusters",
    "Servers have different data": "test_differentData",
    "Most servers are lost": "test_mostServersAreLost",
    "A log entry stops the servers": "test_securedCluster",
    "Memory that keeps growing": "test_debugCommand",
}


def sections(page="troubleshooting.md"):
    """The text below each heading of a page."""
    _, *parts = re.split(r"(?m)^#+ (.*)\n", (DOCS / page).read_text())
    return dict(zip(parts[::2], parts[1::2], strict=True))


def commands(heading, page="troubleshooting.md"):
    """The command lines of a section's examples."""
    return re.findall(r"(?m)^ *\$ (.*)$", sections(page)[heading])


class DiskRecipes(Operator):
    """Three servers and two client agents with real data directories."""

    def setUp(self):
        super().setUp()
        self.token = self.root
        self.others = [server for server in self.cluster.servers if server is not self.server]
        self.deployment.start()
        self.until_healthy()

    def findings(self, agent):
        return agent.do("GET", "txconsul/diagnosis", token=self.root)["Findings"] or []

    def until_healthy(self):
        """Wait until all servers vote, no agent has a finding, and each has the data."""

        def all_vote():
            return all(server.agent and server.agent.server.consensus.has_vote for server in self.cluster.servers)

        self.cluster.until(all_vote, 120)
        for agent in (self.server, self.client):
            self.until_found(agent, None)
        for server in self.cluster.servers:
            self.assertEqual(server.do("GET", "kv/?keys&stale", token=self.root), sorted(KEYS))

    def run_line(self, line, **values):
        """Run a command line of the page at the first server."""
        words = shlex.split(line.replace("/var/lib/txconsul", str(self.server.data)))
        return self.command(self.server, *[values.get(word, word) for word in words[1:]])

    def test_mostServersAreLost(self):
        """
        After two of three servers are lost, the documented commands let the last server go on alone. The printed next
        steps fit the kind of cluster, and all is healthy once the others have restarted with empty data directories.
        """
        compare, go_on = commands("Most servers are lost")
        for server in self.others:
            server.kill()
        self.until_found(self.server, "lost-quorum")
        self.cluster.result(self.server.stop())
        self.assertIn("Newest entry", self.run_line(compare))
        steps = self.run_line(go_on)
        is_secured = self.kind.method == INVITATION
        self.assertEqual([command in steps for command in ("remove-agent", "invite create -server")], [is_secured] * 2)
        self.assertEqual("retry_join" in steps, not is_secured)
        self.server.start()
        self.server.do("GET", "kv/late", token=self.root)
        self.start_empty(self.others)
        self.until_healthy()

    def test_differentData(self):
        """
        A server that lacks one key is detected by C{verify-state}, and has the same state as the others after a restart
        with an empty data directory.
        """
        server = self.others[0]
        server.agent.server.store.tables.kv.remove(min(KEYS).encode())
        self.assertTrue(self.server.do("PUT", "txconsul/verify-state", token=self.root)["Differences"])
        self.cluster.result(server.stop())
        self.start_empty([server])
        self.until_healthy()
        self.assertIn("The states are equal", self.command(self.server, "doctor", "-verify-state"))

    def test_damagedFiles(self):
        """
        A server with a damaged vote file fails to start, and gets all data back when it starts with an empty data
        directory.
        """
        server = self.others[0]
        self.cluster.result(server.stop())
        (server.data / "raft/vote").write_bytes(b"damaged")
        server.start()
        self.cluster.until(lambda: server.failure is not None and not server.is_up, 5)
        self.start_empty([server])
        self.until_healthy()


@slow
class PlainDiskTests(DiskRecipes, DeploymentTestCase):
    kind = Kind(BY_HAND, THREE)

    def start_empty(self, servers):
        for server in servers:
            shutil.rmtree(server.data)
            server.start()

    def test_lessProtection(self):
        """
        After a restart with the ACL policy changed from C{deny} to C{allow}, the doctor reports C{weaker-acls}. The
        finding goes when the operator deletes the documented file and reloads.
        """
        self.edit(self.server, "acl", '"deny"', '"allow"')
        self.restart(self.server)
        self.until_found(self.server, "weaker-acls")
        remove, reload = commands("Less protection than before")
        (self.server.data / remove.removeprefix("rm /var/lib/txconsul/")).unlink()
        self.run_line(reload)
        self.until_found(self.server, "different-settings")  # the other servers still deny


@long_search
class SecuredDiskTests(DiskRecipes, DeploymentTestCase):
    kind = Kind(INVITATION, THREE)

    def start_empty(self, servers):
        remove, invite = "txconsul operator remove-agent NAME", "txconsul invite create -server"
        self.cluster.until(self.cluster.leader, 60)
        for server in servers:
            self.run_line(remove, NAME=server.name)
        for server in servers:
            shutil.rmtree(server.data)
            (server.inputs / "invitation").write_text(self.run_line(invite).split()[0])
            server.start()


class MemoryRecipes:
    """The recipes that need no files."""

    def test_fullDisk(self):
        """
        While the leader's disk is full, a write fails and the doctor reports C{full-disk}. When there is room again,
        the finding goes and writes work, without a restart.
        """
        self.start(1)
        self.leader.disk.full = True
        self.assertEqual(self.client.ask("PUT", f"/v1/kv/a?token={self.token}").status, 500)
        self.until_found(self.client, "full-disk")
        self.leader.disk.full = False
        self.until_found(self.client, None)
        self.do(self.client, "PUT", "kv/a")

    def test_keyOfMesh(self):
        """
        The documented command that replaces the key of the mesh's CA gives both datacenters the same new root
        certificate, and the doctor finds nothing wrong.
        """
        self.start(1, 0, ("dc1", "dc2"))
        [line] = commands("Replace the key", "mesh/certificates.md")
        old = self.do(self.leader, "GET", "connect/ca/roots")["ActiveRootID"]
        use_cluster_time(self, self.cluster)
        self.command(self.leader, *shlex.split(line)[1:])
        [new] = {self.do(server, "GET", "connect/ca/roots")["ActiveRootID"] for server in self.cluster.servers}
        self.assertNotEqual(new, old)
        self.until_found(self.leader, None)


@slow
class SecuredMemoryTests(MemoryRecipes, SecuredFaultTestCase):
    """Two secured clusters cannot join each other."""


@slow
class PlainMemoryTests(MemoryRecipes, FaultTestCase):
    @slow
    def test_twoClusters(self):
        """
        If a server that has formed its own cluster is joined to another, the doctor reports C{separate-clusters}. After
        a restart without its data and without C{bootstrap_expect}, the server votes and the finding is gone.
        """
        self.start(3, 0)
        other = self.followers[0]
        self.do(other, "PUT", "agent/leave")
        self.cluster.until(lambda: not other.is_up)
        joins = other.configuration.pop("retry_join")
        other.rebuild(UNKNOWN)
        other.configuration["bootstrap_expect"] = 1
        other.start()
        self.cluster.until(lambda: other.leads)
        self.command(self.leader, "join", other.address)
        self.until_found(self.leader, "separate-clusters")
        self.cluster.result(other.stop())
        other.rebuild(UNKNOWN[:-1] + "c")
        del other.configuration["bootstrap_expect"]
        other.configuration["retry_join"] = joins
        other.start()
        self.until_found(self.leader, None, 120)
        self.assertTrue(other.agent.server.consensus.has_vote)


class TableTests(SynchronousTestCase):
    def test_complete(self):
        """
        Each section of the troubleshooting page that has commands or numbered steps is in C{RECIPES}, except "Ask the
        doctor". Each heading and test that C{RECIPES} names exists.
        """
        found = {heading for heading, text in sections().items() if re.search(r"(?m)^( *\$ |1\. )", text)}
        self.assertEqual(found - {"Ask the doctor", *RECIPES}, set())
        tests = "".join(path.read_text() for path in (Path(__file__), *DOCS.parent.glob("tests/remedies/test_*.py")))
        for name in ("test_leaking_plugin.py", "test_failed_entry.py"):
            tests += (DOCS.parent / "tests/real" / name).read_text()
        for heading, name in RECIPES.items():
            self.assertIn(heading, sections())
            self.assertRegex(tests, rf"def (test_)?{name.removeprefix('test_')}\(")
