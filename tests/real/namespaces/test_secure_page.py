"""The commands of docs/secure.md, and the secured clusters of the first pages, on machines of their own."""

import shutil

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.mesh.harness.envoy import envoy_program
from tests.real.namespaces.machines import Machines
from tests.real.namespaces.network import Site, skip_reason
from tests.real.process import ROOT
from tests.real.secured import Secrets, process_arguments

REMOVAL = "## Remove a machine"


class SecurePageTests(SynchronousTestCase):
    def start(self, page, **programs):
        """Make the network, and return the text of a page."""
        path = ROOT / "docs" / page
        if reason := skip_reason("curl", "dig", "awk") or (None if path.is_file() else f"docs/{page} is missing"):
            raise SkipTest(reason)
        self.machines = Machines(self.enterContext(Site()), programs)
        return path.read_text()

    def follow(self, text):
        try:
            self.machines.follow(text)
        except AssertionError as error:
            raise self.failureException(f"{error}\n{self.machines.logs()}") from None

    def check(self, *lines):
        """Run more commands, written as on a page."""
        self.follow("\n".join(["```console", *lines, "```"]))

    def test_twist(self):
        """Invitations let C{twist txconsul} add a second server, and start a second datacenter."""
        self.start("secure.md")
        self.check(
            "one$ twist txconsul --server --dc dc1 --secure",
            'one$ eval "$(txconsul env -management)"',
            "one$ txconsul invite create -server -output invitation",
            "two$ twist txconsul --server --invitation-file invitation",
            "one$ txconsul invite create -new-datacenter dc2 -output invitation",
            "far$ twist txconsul --server --dc dc2 --invitation-file invitation",
        )
        self.check("one$ sleep 1; txconsul catalog nodes", "Node ...", "one ...", "two ...")
        self.check("one$ sleep 1; txconsul catalog nodes -datacenter dc2", "Node ...", "far ...")

    def test_tutorial(self):
        """
        The commands of the tutorial's chapter "Secure it" run as the page shows, with its C{kv put} expected to fail.
        """
        chapter = self.start("tutorial.md").partition("\n## Secure it\n")[2].partition("\n### ")[0]
        for program in ROOT.glob("examples/shop/*.py"):
            shutil.copy(program, self.machines["one"].directory)
        self.follow(chapter.replace("\n$ ", "\none$ ").replace("$ txconsul kv put", "$ ! txconsul kv put"))

    def test_twoDatacenters(self):
        """
        The commands of C{secure.md} give two healthy datacenters with three voters each, in which web reaches db
        through Envoy and no log has a secret. After the page's steps to remove a machine, its agent's requests fail.
        """
        setup, _, removal = self.start("secure.md", envoy=(envoy_program(), "--concurrency", "1")).partition(REMOVAL)
        self.follow(setup)
        for datacenter in ("dc1", "dc2"):
            voters = f"txconsul operator raft list-peers -datacenter {datacenter} | awk '/true/ {{print \"voter\"}}'"
            self.check(f"one$ sleep 1; {voters}", *["voter"] * 3)
            self.check(f"one$ sleep 1; txconsul operator doctor -datacenter {datacenter}", "Nothing is wrong...", "...")
        self.check("web$ curl -s localhost:9000", "hello from db")
        self.check("laptop$ curl -s http://10.0.0.3:8500/v1/status/leader || echo refused", "refused")
        self.assertNoSecrets()
        self.follow(removal)
        self.check("web$ sleep 1; curl -sf localhost:8500/v1/status/leader || echo refused", "refused")
        self.machines["web"].agent.wait_for("ERROR.*removed")

    def assertNoSecrets(self):
        """No log and no process's arguments have a secret, and no log has a traceback."""
        agents = [machine for machine in self.machines.values() if machine.agent]
        self.assertEqual(len(agents), 8)
        secrets = Secrets()
        for text in self.machines.written:
            if text.startswith("txconsul"):
                secrets.add_invitation(text)
        for machine in agents:
            secrets.add_agent(machine.directory / "txconsul-data")
        secrets.update({path.read_text().strip(): "token" for path in self.machines["one"].directory.glob("*.token")})
        logs = {f"{machine.name} {one.popen.pid}": one.output for machine in agents for one in machine.processes}
        self.assertEqual(secrets.found_in(logs | process_arguments()), [])
        self.assertEqual([log for log in logs.values() if "Traceback" in log], [])
