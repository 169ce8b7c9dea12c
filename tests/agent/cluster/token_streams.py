"""A cluster whose default token can be replaced, and streams of its HTTP API."""

import json
import re

from twisted.internet.protocol import Factory, Protocol
from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryCluster

ROOT = "11111111-1111-4111-8111-111111111111"
RULES = " ".join(f'{kind}_prefix "" {{ policy = "write" }}' for kind in ("key", "service", "node", "event"))
KINDS = ("leaf", "intentions", "default-policy")
SUBSCRIPTIONS = json.dumps({"Subscriptions": [{"Kind": kind, "Name": "web"} for kind in KINDS]})


class Stream(Protocol):
    text, is_open = "", True

    def dataReceived(self, data):
        self.text += data.decode()

    def connectionLost(self, reason):
        self.is_open = False

    @property
    def keys(self):
        return re.findall(r'"Key":"(\w+)"', self.text)

    @property
    def is_withdrawn(self):
        return '"Withdrawn":true' in self.text


class TokenTestCase(SynchronousTestCase):
    name, down_policy, datacenters = "client1", "extend-cache", ("dc1",)

    def setUp(self):
        acl = {"enabled": True, "default_policy": "deny", "down_policy": self.down_policy, "token_ttl": "5s"}
        acl["tokens"] = {"initial_management": ROOT, "agent": ROOT, "agent_recovery": "recovery"}
        acl["tokens"]["replication"] = ROOT
        configuration = {"acl": acl, "kv_events": {"enabled": True}, "primary_datacenter": "dc1"}
        self.cluster = MemoryCluster(1, 1, datacenters=self.datacenters, configuration=configuration).start()
        self.addCleanup(self.cluster.stop)
        self.agent = self.cluster[self.name]
        self.ask("PUT", "acl/policy", {"Name": "all", "Rules": RULES})
        self.old, self.new = (self.ask("PUT", "acl/token", {"Policies": [{"Name": "all"}]}).json() for _ in "12")
        self.set_default(self.old["SecretID"])

    def ask(self, method, path, body=None, agent=None, token=ROOT):
        agent = agent or self.cluster["server1"]
        response = agent.ask(method, f"/v1/{path}", json.dumps(body), {"X-Consul-Token": token})
        self.assertEqual(response.status, 200, response.body)
        return response

    def set_default(self, secret):
        self.ask("PUT", "agent/token/default", {"Token": secret}, self.agent, "recovery")

    def delete_old(self):
        self.ask("DELETE", f"acl/token/{self.old['AccessorID']}")

    def put(self, key):
        self.ask("PUT", f"kv/{key}", 1)
        self.cluster.advance(1)

    def open(self, line, body=""):
        stream, address = Stream(), f"tcp:{self.agent.address}:8500"
        self.cluster.result(self.cluster.client.connect(address, Factory.forProtocol(lambda: stream)))
        head = f"{line} HTTP/1.0\r\nAccept: text/event-stream\r\nContent-Length: {len(body)}\r\n\r\n"
        stream.transport.write((head + body).encode())
        self.cluster.advance(3)
        self.assertIn("200 OK", stream.text)
        return stream

    def follow_keys(self, query=""):
        return self.open(f"GET /v1/txconsul/kv/events{query}")

    def subscribe(self, query=""):
        stream = self.open(f"POST /v1/txconsul/mesh/subscribe{query}", SUBSCRIPTIONS)
        self.assertEqual(stream.text.count('"Value"'), len(KINDS))
        return stream
