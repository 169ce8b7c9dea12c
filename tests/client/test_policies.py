"""Each policy of docs/acl.md is enough for its job at a client agent, and no rule of it can be weaker or missing."""

import re

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectError
from twisted.internet.protocol import DatagramProtocol
from twisted.internet.task import deferLater
from twisted.names import dns

from tests import ROOT, slow
from tests.client.mesh_programs import ProgramsTestCase
from txconsul.client import ClientError


def policies():
    """Return the rules by the name of their job."""
    section = (ROOT / "docs" / "acl.md").read_text().partition("## Policies to copy")[2].partition("\n## ")[0]
    return {job: rules.splitlines() for job, rules in re.findall(r"(?s)\*\*(.*?)\*\*.*?```hcl\n(.*?)```", section)}


@slow
class PolicyTests(ProgramsTestCase):
    def check(self, name, job):
        """@param job: takes a client, and returns whether it has worked."""
        rules, self.count = policies()[name], 0
        for rule in rules:
            others = [other for other in rules if other != rule]
            self.assertFalse(self.works(job, others), rule)
            if '"write"' in rule:
                self.assertFalse(self.works(job, [*others, rule.replace('"write"', '"read"')]), rule)
        self.assertTrue(self.works(job, rules))

    def works(self, job, rules):
        self.count += 1
        policy = {"Name": f"policy{self.count}"}
        self.ask("PUT", "acl/policy", {**policy, "Rules": "\n".join(rules)})
        self.tokens["web"] = self.ask("PUT", "acl/token", {"Policies": [policy]}).json()["SecretID"]
        try:
            result = job(self.client("web"))
            return result if isinstance(result, bool) else self.cluster.result(Deferred.fromCoroutine(result))
        except ClientError, ConnectError:
            return False

    def test_everyPolicy(self):
        """Each policy in the manual's section "Policies to copy" has a test in this class."""
        self.assertEqual([job for job in policies() if not hasattr(self, f"test_{job.split()[0].lower()}")], [])

    def test_register(self):
        """The manual's policy "Register" lets a program register a healthy service, and no weaker policy does."""

        async def job(client):
            async with client.services.registered("web", 80) as registration:
                await registration.report("passing")
                await deferLater(self.host.clock, 5)
                return bool(await observer.services.healthy("web"))

        observer = self.client("observer")
        self.check("Register", job)

    def test_discover(self):
        """The manual's policy "Discover" lets a program find and watch instances, and no weaker policy does."""

        async def job(client):
            return bool(await client.services.healthy("db") and await anext(client.services.watch("db")))

        self.claim("db", 80)
        self.check("Discover", job)

    def test_read(self):
        """The manual's policy "Read settings" lets a program watch its settings, and no weaker policy does."""

        async def job(client):
            return await anext(client.kv.watch_config("web/")) == {"colour": "blue"}

        self.ask("PUT", "kv/web/colour", "blue")
        self.check("Read settings", job)

    def test_hold(self):
        """The manual's policy "Hold a lock" lets a program hold a lock and a semaphore, and no weaker policy does."""

        async def job(client):
            async with client.lock("jobs/a", wait=0) as lock, client.semaphore("jobs/b", 2, wait=0) as semaphore:
                return lock.is_held and semaphore.is_held

        self.check("Hold a lock", job)

    def test_join(self):
        """The manual's policy "Join the mesh" lets a program call and serve in the mesh, and no weaker policy does."""

        def job(client):
            if self.call().heard != b"HELLO":
                return False
            self.serve("web", 9000)
            return self.call(self.endpoint("web")).heard == b"HELLO"

        self.serve("db")
        self.check("Join the mesh", job)

    def test_serve(self):
        """The manual's policy "Serve DNS" lets an agent answer a DNS query for a service, and no weaker policy does."""

        def job(client):
            self.ask("PUT", "agent/token/dns", {"Token": self.tokens["web"]})
            query, response, resolver = dns.Message(), dns.Message(), DatagramProtocol()
            query.addQuery(b"db.service.consul", dns.SRV)
            resolver.datagramReceived = lambda data, sender: response.fromStr(data)
            self.cluster.result(self.host.datagrams("udp:0", resolver))
            resolver.transport.write(query.toStr(), (self.agent.address, 8600))
            self.cluster.until(lambda: response.answer, 10)
            return bool(response.answers)

        self.claim("db", 80)
        self.check("Serve DNS", job)

    def test_back(self):
        """The manual's policy "Back up" lets a program save a snapshot, and no weaker policy does."""

        async def job(client):
            return bool(await client.snapshot.save())

        self.check("Back up", job)
