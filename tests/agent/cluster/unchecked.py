"""A secondary datacenter without token replication, whose servers restart while the primary is down."""

from tests.agent.cluster.federated import FederationTestCase
from tests.agent.cluster.secured import ask
from tests.features.doctor.traffic import look_up
from txconsul.api.dns.message import NOERROR, NXDOMAIN, SERVFAIL
from txconsul.errors import TokenUnchecked

READER = 'service_prefix "" { policy = "read" } node_prefix "" { policy = "read" } key_prefix "" { policy = "read" }'
WRITER = 'service "app" { policy = "write" } service "app-sidecar-proxy" { policy = "write" }'
ADDRESS = "192.0.2.7"
#: The outcomes of a request, beside other statuses.
FOUND, EMPTY, UNCHECKED = "found", "empty", "unchecked"


def outcome(response):
    """Return whether a response has the instance or the key, has neither, or is an error."""
    if response.status == 500 and TokenUnchecked.text in response.text:
        return UNCHECKED
    if response.status not in (200, 404):
        return response.status
    return FOUND if any(part in response.text for part in (ADDRESS, '"web":', "folder/key")) else EMPTY


class UncheckedTestCase(FederationTestCase):
    """@ivar secret: a token that may read everything, and that the agents of dc2 use for DNS."""

    def prepare(self, servers=1, datacenters=("dc1", "dc2"), configure=lambda: None, **acl_keys):
        self.build(servers, datacenters=datacenters, **acl_keys)
        self.primary, self.client = self.cluster["server1"], self.cluster["dc2-client1"]
        self.client.configuration["dns_config"] = {"use_cache": True}
        self.secret = "5ec2e700-0000-4000-8000-000000000001"
        self.servers = [one for one in self.cluster.servers if one.name.startswith("dc2")]
        for agent in (*self.servers, self.client):
            self.configure(agent, tokens={**agent.configuration["acl"]["tokens"], "dns": self.secret})
        for server in self.servers:
            server.configuration["retry_join_wan"] = [one.name for one in self.cluster.servers if one is not server]
        configure()
        self.start()
        self.write(self.primary, "PUT", "acl/policy", {"Name": "app", "Rules": f"{READER} {WRITER}"})
        self.write(self.primary, "PUT", "acl/token", {"SecretID": self.secret, "Policies": [{"Name": "app"}]})
        self.register("dc2")
        self.write(self.client, "PUT", "kv/folder/key", b"1")
        self.write(self.client, "POST", "query", {"Name": "web", "Service": {"Service": "web"}})
        self.cluster.advance(3)

    def configure(self, agent, **acl_keys):
        agent.configuration["acl"] = {**agent.configuration["acl"], **acl_keys}

    def register(self, datacenter):
        proxy = {"Service": "web-proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}}
        for service in ({"Service": "web", "Port": 80}, proxy):
            node = {"Datacenter": datacenter, "Node": "host", "Address": ADDRESS}
            self.write(self.primary, "PUT", "catalog/register", {**node, "Service": service})

    def lose_tokens(self):
        """Stop the primary, and restart all servers of dc2."""
        for server in (self.primary, *self.servers):
            server.kill()
        for server in self.servers:
            server.start()
        self.cluster.advance(40)

    def read(self, agent, target):
        """Return the outcome of an HTTP request, or of a DNS query if C{target} is a name."""
        if not target.endswith((".consul", ".arpa")):
            return outcome(ask(agent, "GET", target, secret=self.secret))
        message = self.cluster.result(look_up(agent, target))
        return FOUND if message.answer else {NOERROR: EMPTY, NXDOMAIN: EMPTY, SERVFAIL: UNCHECKED}[message.rcode]
