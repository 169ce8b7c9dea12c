"""Sends the ordinary requests of users to agents in memory."""

from twisted.internet.defer import maybeDeferred

from tests.api.dns.asking import question
from txconsul.api.dns.message import decode

#: The setting that gives an agent in memory its port for DNS.
DNS_PORT = {"ports": {"dns": 8600}}


def look_up(agent, name):
    """Give a query to the DNS server of an agent. Return a Deferred of the response."""
    return maybeDeferred(agent.agent.listeners.dns.respond, question(name, "A"), True).addCallback(decode)


def failing_requests(cluster, agent, token, seconds, datacenters=("dc1",)):
    """Send each kind of request once a second. Return the kinds of which none has succeeded after the first second."""
    headers, served, kinds = {"X-Consul-Token": token}, set(), set()

    def note(kind, second, is_served):
        if is_served and second:
            served.add(kind)

    for second in range(seconds):
        check = {"Name": "alive", "TTL": "1h", "Status": "passing", "Notes": "x" * 100}
        for kind, method, path, body in (
            ("write", "PUT", "kv/a", b"x" * 128),
            ("read", "GET", "catalog/nodes", b""),
            ("transaction", "PUT", "txn", [{"KV": {"Verb": "set", "Key": key, "Value": "eA=="}} for key in "bc"]),
            ("registration", "PUT", "agent/service/register", {"Name": "web", "Check": check}),
            ("certificate", "GET", f"agent/connect/ca/leaf/{agent.name}-{second}", b""),
        ):
            kinds.add(kind)
            sent = agent.request(method, f"/v1/{path}", body, headers)
            sent.addCallback(lambda response, *which: note(*which, response.status == 200), kind, second)
            sent.addErrback(lambda _: None)
        for datacenter in datacenters:
            kinds.add(kind := f"DNS for {datacenter}")
            name = f"consul.service.{datacenter}.consul"
            look_up(agent, name).addCallback(lambda message, *which: note(*which, message.answer), kind, second)
        cluster.advance(1)
    return kinds - served
