"""The responses of the agent cache outlast a restart."""

from random import Random

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.cluster.secured import ROOT, ask
from tests.agent.stored.restarting import WEB, RestartingTestCase
from tests.api.methods.following import Server
from tests.api.methods.read_samples import requests
from tests.api.methods.serving import evaluated
from tests.cli.invoking import invoke
from txconsul.agent.cache.cache_settings import CACHED
from txconsul.agent.stored import responses
from txconsul.agent.stored.response_format import decode_response, encode_response
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.rpc.methods import CALLED
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import TxconsulError


class UseTests(RestartingTestCase):
    def test_afterTwoSeconds(self):
        """
        A client agent that restarts without servers waits about two seconds, and then answers from stored responses,
        with their age. Uncached reads fail, no file has the token's secret, and the log and the doctor report the use
        of stored data. When a server returns, responses are current again.
        """
        self.begin()
        self.intend("allow")
        roots = ask(self.client, "GET", "agent/connect/ca/roots").json()
        self.assertEqual((self.action(), self.resolve("db.service")), ("allow", ["10.9.0.1"]))
        self.cluster.advance(1)
        self.stop_servers()
        self.cluster.advance(100)
        self.reboot()
        started = self.cluster.clock.now
        response = self.match()
        self.assertApproximates(self.cluster.clock.now - started, 1.9, 0.1)
        self.assertEqual(response.json()["web"][0]["Action"], "allow")
        self.assertIn(int(response.headers["age"]), range(102, 106))
        self.assertEqual(self.resolve("db.service", 0.1), ["10.9.0.1"])
        self.assertEqual(ask(self.client, "GET", "agent/connect/ca/roots").json(), roots)
        for query in ("", "?consistent", "?stale"):
            self.assertEqual(ask(self.client, "GET", f"health/service/db{query}").status, 500)
        self.assertEqual(len(self.lines("Running on stored data")), 1)
        self.assertFalse([name for name, data in self.disk.contents.items() if ROOT.encode() in data])
        self.assertEqual(self.disk.blocking_calls, [])
        for secret in (ROOT, "unknown"):
            findings = ask(self.client, "GET", "txconsul/diagnosis", secret=secret).json()["Findings"]
            self.assertIn("stored-data", [finding["Problem"] for finding in findings])
        said = " ".join(
            invoke("doctor", "-detailed", f"-token={ROOT}", agent=Connected(self.client)).out.decode().split()
        )
        self.assertIn("deletes them in 2 days and 23 hours. [stored-data]", said)
        self.assertIn("whether other datacenters respond: no server responds", said)
        self.assertNotIn("do not have the same leader", said)
        self.assertNotIn("the leader does not report", said)

        self.server.start()
        self.cluster.until(lambda: self.server.leads)
        self.intend("deny")
        self.cluster.until(lambda: not self.client.agent.stored.in_use, 10)
        self.cluster.advance(0.1)
        self.assertEqual((self.action(), self.match().headers["age"]), ("deny", "0"))

    def add_proxy(self, name):
        """Give a service a virtual address."""
        proxy = {"Service": "proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": name}}
        ask(self.server, "PUT", "catalog/register", {"Node": "proxies", "Address": "10.9.0.2", "Service": proxy})

    def test_virtualAddress(self):
        """The virtual address of a service is known without servers, also after a restart."""
        self.begin()
        self.add_proxy("db")
        answers = [self.resolve("db.virtual")]
        self.cluster.advance(10)
        self.stop_servers()
        answers.append(self.resolve("db.virtual"))
        self.reboot()
        self.assertEqual([*answers, self.resolve("db.virtual")], [["240.0.0.1"]] * 3)

    def test_virtualAddressWithMaxAge(self):
        """A long C{cache_max_age} does not keep an address that another service has got."""
        self.begin(dns_config={"use_cache": True, "cache_max_age": "1h"})
        self.add_proxy("db")
        answers = [self.resolve("db.virtual"), self.resolve("api.virtual")]
        ask(self.server, "PUT", "catalog/deregister", {"Node": "proxies"})
        ask(self.server, "PUT", "catalog/deregister", {"Node": "10.9.0.1"})
        self.add_proxy("api")
        self.cluster.advance(6)
        answers += [self.resolve("db.virtual"), self.resolve("api.virtual")]
        self.assertEqual(answers, [["240.0.0.1"], [], [], ["240.0.0.1"]])

    def test_serversFirst(self):
        """
        If servers are reachable after a restart, the first request sees an intention that was changed while the agent
        was down, and stored data is not used.
        """
        self.begin()
        self.intend("allow")
        self.assertEqual(self.action(), "allow")
        self.cluster.advance(1)
        self.client.kill()
        self.intend("deny")
        self.reboot()
        self.assertEqual(self.action(), "deny")
        self.assertEqual(self.lines("stored data"), [])

    def test_maximumAge(self):
        """
        A running agent without servers stops using a stored DNS response, and deletes its file, after
        C{persist_max_age}.
        """
        self.begin(cache={"persist_max_age": "60s"})
        self.assertEqual(self.resolve("db.service"), ["10.9.0.1"])
        self.cluster.advance(70)
        self.stop_servers()
        self.reboot()
        self.cluster.advance(40)
        self.assertEqual(self.resolve("db.service"), ["10.9.0.1"])
        self.cluster.advance(21)
        self.assertFalse(self.resolve("db.service"))
        self.assertEqual(self.files("dns"), [])

    def test_otherCluster(self):
        """
        When the agent finds servers of another cluster at the old addresses, it deletes its stored responses, even
        those that it has not requested again.
        """
        self.begin()
        self.assertEqual(self.resolve("db.service"), ["10.9.0.1"])
        self.cluster.advance(1)
        self.stop_servers()
        self.server.rebuild("00000000-0000-4000-8000-000000000001")
        self.server.start()
        self.reboot()
        self.cluster.until(lambda: self.lines("of another cluster"), 60)
        self.stop_servers()
        self.reboot()
        self.assertFalse(self.resolve("db.service"))

    def test_deregistered(self):
        """
        Deregistering a service deletes the stored response with its intentions. After a new registration and request,
        the response is stored again.
        """
        self.begin()
        self.intend("allow")
        self.action()
        self.cluster.advance(1)
        before = self.files("response")
        ask(self.client, "PUT", "agent/service/deregister/web")
        self.cluster.advance(1)
        self.assertEqual(len(self.files("response")), len(before) - 1)
        self.register_web()
        self.action()
        self.cluster.advance(1)
        self.assertEqual(sorted(self.files("response")), sorted(before))

    def test_dnsLimit(self):
        """
        At the limit of stored DNS responses, the name that was requested longest ago is deleted. Names that do not
        exist are not stored.
        """
        self.patch(responses, "DNS_RESPONSES_MAX", 2)
        self.begin()
        self.add_instance("a", "10.9.0.2")
        self.add_instance("b", "10.9.0.3")
        for name in ("db", "a", "b", "unknown"):
            self.resolve(f"{name}.service")
        self.cluster.advance(1)
        self.stop_servers()
        self.reboot()
        self.assertEqual([bool(self.resolve(f"{name}.service")) for name in ("db", "a", "b")], [False, True, True])

    def test_churn(self):
        """
        Twenty changes of a service in ten seconds cause only two or three writes, and the final instances are stored.
        """
        self.begin()
        self.resolve("db.service")
        self.cluster.advance(1)
        self.disk.writes.clear()
        for number in range(2, 22):
            self.add_instance("db", f"10.9.0.{number}")
            self.cluster.advance(0.5)
        self.cluster.advance(6)
        self.assertIn(len(self.disk.writes), (2, 3))
        self.stop_servers()
        self.reboot()
        self.assertEqual(len(ask(self.client, "GET", "health/service/db?cached").json()), 21)

    def test_idle(self):
        """
        A prepared query that is repeated with unchanged instances causes no further write, and is still answered after
        a restart without servers.
        """
        self.begin()
        for number in range(2, 6):
            self.add_instance("db", f"10.9.0.{number}")
        ask(self.server, "POST", "query", {"Name": "all", "Service": {"Service": "db"}})
        self.resolve("all.query")
        self.cluster.advance(6)
        self.disk.writes.clear()
        for _ in range(4):
            self.resolve("all.query")
            self.cluster.advance(6)
        self.assertEqual(self.disk.writes, [])
        self.stop_servers()
        self.reboot()
        self.assertEqual(len(self.resolve("all.query")), 3)  # the limit for UDP

    def test_fetchRate(self):
        """DNS does not wait for the rate limit while it has an answer, and gets the new one later."""
        limits = {"entry_fetch_rate": 0.1, "entry_fetch_max_burst": 1}
        self.begin(cache=limits, dns_config={"use_cache": True, "cache_max_age": "1s"})
        ask(self.server, "POST", "query", {"Name": "all", "Service": {"Service": "db"}})
        self.assertEqual(self.resolve("all.query"), ["10.9.0.1"])
        self.add_instance("db", "10.9.0.2")
        self.cluster.advance(2)
        self.assertEqual(self.resolve("all.query", 0.1), ["10.9.0.1"])
        self.cluster.advance(10)
        self.assertEqual(self.resolve("all.query", 0.1), ["10.9.0.1", "10.9.0.2"])


class FormatTests(SynchronousTestCase):
    def test_allReads(self):
        """The response of each cached read is the same after it was stored."""
        server = Server(Random(1))
        server.write(150)
        compared = set()
        for name, request in requests():
            if name in CACHED and (name != "ConfigEntry.List" or request.kind):  # RPC needs the kind
                read = METHODS[name]
                try:
                    index, value = evaluated(read, read.source(server.store, request), request, ALLOW_ALL)
                except TxconsulError:
                    continue
                form = CALLED[name].reply
                body = form.encode(ReadResponse(index, value), request)
                received = form.decode(body if isinstance(body, bytes) else b"".join(body), request).value
                data = finish(encode_response(name, request, ReadResponse(index, received, hidden=True)))
                loaded = finish(decode_response(name, request, data))
                if hasattr(received, "known_leader"):
                    received = replace(received, index=0)
                self.assertEqual((loaded.index, loaded.hidden, loaded.value), (index, True, received), name)
                compared.add(name)
        self.assertGreater(len(compared), 15)


@slow
class DenialTests(RestartingTestCase):
    """What the agent has denied stays denied after a power failure."""

    def allow(self, servers=1):
        self.begin(servers)
        self.intend("allow")
        self.cluster.advance(0.1)
        self.assertEqual(self.action(), "allow")
        self.cluster.advance(1)

    def deny(self, secret=ROOT):
        """Return how long it takes."""
        started = self.cluster.clock.now
        self.intend("deny")
        while self.action(secret) != "deny":
            self.assertLess(self.cluster.clock.now, started + 2)
            self.cluster.advance(0.01)
        return self.cluster.clock.now - started

    def test_slowDisk(self):
        """
        With a slow disk, a new denial takes effect only after the time of a write, and still holds after a restart
        without servers.
        """
        self.allow()
        self.disk.seconds = 0.5
        self.assertGreater(self.deny(), 0.5)
        self.stop_servers()
        self.reboot()
        self.cluster.advance(1)
        self.assertEqual(self.action(), "deny")

    def test_fullDisk(self):
        """
        On a full disk, a new denial takes effect at once, and the old response's file is deleted. The new file is
        written when there is space.
        """
        self.allow()
        before = sorted(self.files("response"))
        self.disk.files.room = 0
        self.assertLess(self.deny(), 0.1)
        self.assertEqual(len(self.files("response")), len(before) - 1)
        self.disk.files.room = None
        self.cluster.advance(11)
        self.assertEqual(sorted(self.files("response")), before)

    def test_hangingDisk(self):
        """
        With a hanging disk, a new denial takes effect after one second. It is stored when the disk returns, and holds
        after a restart without servers.
        """
        self.allow()
        self.disk.hangs = True
        self.assertApproximates(self.deny(), 1.0, 0.1)
        self.disk.hangs = False
        self.cluster.advance(0.1)
        self.stop_servers()
        self.reboot()
        self.assertEqual(self.action(), "deny")

    def test_otherToken(self):
        """
        A denial that one token receives also deletes the allowing response that was stored for another token before the
        last start.
        """
        self.allow()
        secret = self.token(WEB)["SecretID"]
        self.reboot()
        self.deny(secret)
        self.stop_servers()
        self.reboot()
        self.assertIsNone(self.action())

    def test_deletedToken(self):
        """The refusal of a deleted token deletes all of its stored responses."""
        self.allow()
        token = self.token(WEB)
        self.assertEqual(self.action(token["SecretID"]), "allow")
        ask(self.server, "DELETE", f"acl/token/{token['AccessorID']}")
        self.cluster.until(lambda: self.action(token["SecretID"]) is None, 5)
        self.stop_servers()
        self.reboot()
        self.assertEqual((self.action(token["SecretID"]), self.action()), (None, "allow"))

    def test_expiredToken(self):
        """The stored responses of a token end when it expires, also after another restart."""
        self.allow()
        policies = self.token(WEB)["Policies"]
        secret = ask(self.server, "PUT", "acl/token", {"Policies": policies, "ExpirationTTL": "60s"}).json()["SecretID"]
        self.assertTrue(self.authorize(secret))
        self.cluster.advance(1)
        self.stop_servers()
        self.reboot()
        self.assertTrue(self.authorize(secret))
        self.assertEqual(self.action(secret), "allow")
        self.cluster.advance(62)
        self.assertIsNone(self.action(secret))
        self.reboot()
        self.assertIsNone(self.action(secret))

    def test_expiredTokenWithoutService(self):
        """Without servers, the cached responses of a token that is not stored end when it expires, and not before."""
        self.begin()
        body = {"Policies": self.token(WEB)["Policies"], "ExpirationTTL": "60s"}
        secret = ask(self.server, "PUT", "acl/token", body).json()["SecretID"]
        statuses = []
        for seconds in (1, 50, 15):
            self.cluster.advance(seconds)
            statuses.append(ask(self.client, "GET", "health/service/db?cached", secret=secret).status)
            self.cluster.advance(1)
            self.stop_servers()
        self.assertEqual([status == 200 for status in statuses], [True, True, False])

    def deny_without_one_server(self):
        """Restart the agent when the only server that runs has no leader, and has missed the denial."""
        behind = next(server for server in self.cluster.servers if not server.leads)
        others = [server.name for server in self.cluster.servers if server is not behind]
        self.cluster.part([behind.name], [*others, "client1", "test"])
        self.cluster.advance(20)
        self.deny()
        for name in others:
            self.cluster[name].kill()
        self.cluster.mend()
        self.reboot()

    def test_serverIsBehindAfterFullDisk(self):
        """
        If a full disk kept a denial from being stored, the restarted agent gives no authorization result from a server
        that has missed the denial.
        """
        self.allow(servers=3)
        self.disk.files.room = 0
        self.deny_without_one_server()
        self.cluster.advance(3)
        self.assertIsNone(self.authorize())

    @slow
    def test_serverIsBehind(self):
        """
        A stored denial stays in force after a restart, although the only running server has missed it and still allows.
        """
        self.allow(servers=3)
        self.deny_without_one_server()
        for _ in range(10):
            self.assertEqual(self.action(), "deny")
            self.cluster.advance(3)
        stale = ask(self.client, "GET", "connect/intentions/match?by=destination&name=web&stale")
        self.assertEqual(stale.json()["web"][0]["Action"], "allow")

    def test_restore(self):
        """
        After a snapshot from before a denial is restored, the agent allows again, also after a restart without servers.
        """
        self.allow()
        snapshot = ask(self.server, "GET", "snapshot").body
        self.deny()
        self.assertEqual(ask(self.server, "PUT", "snapshot", snapshot).status, 200)
        self.cluster.until(lambda: self.action() == "allow", 30)
        self.stop_servers()
        self.reboot()
        self.assertEqual(self.action(), "allow")
