"""After an outage of all servers, every part of a client agent is current again within ten seconds."""

import txconsul.agent.lifecycle.agent
from tests import slow
from tests.agent.cluster.gossip_files import keep_gossip_files
from tests.agent.cluster.secured import ROOT, LoggingTestCase, acl, ask
from txconsul.testing import MemoryCluster

#: From the moment at which the servers have a leader.
SECONDS_MAX = 10
#: After the longer outage, all pauses have their greatest length.
MINUTE, LONG = 60, 400

#: The outage, its seconds, and what else happens. "reaped" stands for days: agents have removed the failed server.
TABLE = {
    "crash": ("kill", MINUTE, ()),
    "powerFailure": ("power", LONG, ()),
    "partition": ("partition", LONG, ()),
    "closedServerPort": ("firewall", LONG, ()),
    "noLeader": ("quorum", LONG, ()),
    "moved": ("power", MINUTE, ("moved",)),
    "restarted": ("kill", MINUTE, ("restarted",)),
    "movedAndRestarted": ("power", MINUTE, ("moved", "restarted")),
    "reaped": ("kill", MINUTE, ("reaped", "moved")),
    "joinedByHandAndRestarted": ("kill", MINUTE, ("no retry_join", "restarted")),
}


@slow
class ComingBackTests(LoggingTestCase):
    def setUp(self):
        super().setUp()
        self.watched = []

        async def handle(change):
            self.watched.append(change.data)
            return True

        self.patch(txconsul.agent.lifecycle.agent, "handler_of", lambda *_: handle)

    def come_back(self, outage, seconds, also):
        cluster = self.cluster = MemoryCluster(2 if outage == "quorum" else 1, 1, configuration={"acl": acl()})
        server, client = cluster["server1"], cluster["client1"]
        client.configuration |= {
            "watches": [{"type": "key", "key": "watched", "token": ROOT, "args": ["handler"]}],
            "checks": [{"name": "alias", "alias_node": "server1", "token": ROOT}],
            "acl": acl() | {"tokens": {"agent": ROOT, "default": ROOT}},
        }
        if "no retry_join" in also:
            client.configuration["retry_join"] = []
            keep_gossip_files(self, client)
        with cluster:
            cluster.advance(1)
            ask(server, "PUT", f"agent/join/{client.address}")
            cluster.advance(5)
            token = self.token('agent_prefix "" { policy = "read" }')
            self.assertIn("token", self.outdated(client, token))
            self.begin(outage, server)
            cluster.advance(seconds / 2)
            if "reaped" in also:
                self.assertEqual(ask(client, "PUT", "agent/force-leave/server1?prune").status, 200)
            if "restarted" in also:
                client.kill()
                client.configuration["services"] = [{"name": "local"}]
                client.start()
            cluster.advance(seconds / 2)
            ask(client, "PUT", "agent/service/register", {"Name": "local"})
            self.outdated(client, token)

            cluster.mend()
            if not server.is_up:
                server.start("10.0.0.99" if "moved" in also else None)
            cluster.until(cluster.leader)
            due = cluster.clock.now + SECONDS_MAX
            ask(server, "PUT", "kv/watched", "new")
            ask(server, "PUT", "catalog/register", {"Node": "n", "Address": "10.9.9.9", "Service": {"Service": "web"}})
            ask(server, "DELETE", f"acl/token/{token['AccessorID']}")
            cluster.advance(due - cluster.clock.now)
            self.assertEqual(self.outdated(client, token), [])

    def test_quickReboot(self):
        """
        A client's cached response is current within ten seconds after the server has rebooted so quickly that no
        connection was closed.
        """
        cluster = MemoryCluster(1, 1)
        server, client, path = cluster["server1"], cluster["client1"], "health/service/web?cached"
        keep_gossip_files(self, server)
        with cluster:
            cluster.advance(5)
            ask(client, "GET", path)
            server.kill(silent=True)
            server.start()
            cluster.until(cluster.leader)
            ask(server, "PUT", "catalog/register", {"Node": "n", "Address": "10.9.9.9", "Service": {"Service": "web"}})
            cluster.advance(SECONDS_MAX)
            self.assertEqual(len(ask(client, "GET", path).json()), 1)

    def test_otherDatacenter(self):
        """The cache follows a datacenter that comes back, although the agent's own servers were never down."""
        cluster = self.start(1, 1, ("dc1", "dc2"))
        client, remote, path = cluster["client1"], cluster["dc2-server1"], "catalog/services?cached&dc=dc2"
        ask(client, "GET", path)
        remote.kill()
        cluster.advance(LONG)
        remote.start()
        cluster.until(lambda: remote.leads)
        ask(remote, "PUT", "catalog/register", {"Node": "n", "Address": "10.9.9.9", "Service": {"Service": "web"}})
        cluster.advance(SECONDS_MAX)
        self.assertIn("web", ask(client, "GET", path).json())

    def test_quiet(self):
        """
        While there is a leader, a client agent asks for it only if a watch keeps failing. The failing watch is retried
        at most six times a minute, and "The servers are back" is never logged.
        """
        watch = {"type": "key", "key": "k", "datacenter": "nowhere", "args": ["handler"]}
        for watches, most in (([], 0), ([watch], 6)):
            cluster = self.start(1, 1, watches=watches)
            asked = cluster["client1"].agent.delegate.door.asked
            before = len(self.lines("Watch errored")), asked["Status.Leader"]
            cluster.advance(MINUTE)
            self.assertLessEqual(len(self.lines("Watch errored")) - before[0], most)
            self.assertEqual(asked["Status.Leader"] > before[1], bool(watches))
        self.assertEqual(self.lines("The servers are back"), [])

    def begin(self, outage, server):
        if outage == "partition":
            self.cluster.part(["server1"], ["client1"])
        elif outage == "firewall":
            self.cluster.wire.block("client1", "server1", "TCP", 8300)
            server.kill()
            server.start()
        else:
            server.kill(silent=outage == "power")

    def outdated(self, client, token):
        """Return the parts that lack the changes after the outage. The first call makes them follow the servers."""

        def get(path, agent=client):
            response = ask(agent, "GET", path)
            return response.json() if response.status == 200 else ()

        server = self.cluster["server1"]
        is_current = {
            "gossip": {member["Status"] for member in get("agent/members")} == {1},
            "watch": bool(self.watched and self.watched[-1]),
            "alias check": get("agent/checks")["alias"]["Status"] == "passing" if get("agent/checks") else False,
            "catalog": server.is_up and bool(get("catalog/service/local", server)),
            "cache": "web" in get("catalog/services?cached"),
            "subscription": bool(get("health/service/web?cached")),
            "token": ask(client, "GET", "agent/self", secret=token["SecretID"]).status == 403,
        }
        return [part for part, current in is_current.items() if not current]


def _test(row):
    return lambda self: self.come_back(*row)


for _name, _row in TABLE.items():
    setattr(ComingBackTests, f"test_{_name}", _test(_row))
