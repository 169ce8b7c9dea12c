"""A secured cluster in memory whose secrets are replaced by the HTTP API."""

from tests.agent.secure.operated import OperatedTestCase, secured
from txconsul.state.replacement import last_replacement

#: The secrets of the management tokens of two replacements.
NEW, NEWER = (f"{letter * 8}-1111-4111-8111-111111111111" for letter in "ab")
MANAGEMENT = {"Policies": [{"Name": "global-management"}]}


class ReplacingTestCase(OperatedTestCase):
    """@ivar agent: the one that gets the operator's requests."""

    def begin(self, servers=1, clients=0, datacenters=("dc1",), **options):
        """Start C{self.cluster}."""
        self.datacenters = datacenters
        cluster = self.start(servers, clients, datacenters=datacenters, **options)
        cluster.advance(3)
        self.agent = cluster["client1"] if clients else self.leader()

    def put(self, path, body=b"", agent=None):
        """Return the JSON of a successful write."""
        response = self.ask(agent or self.agent, "PUT", f"/v1/{path}", body)
        self.assertEqual(response.status, 200, response.body)
        return response.json() if response.body else None

    def request_replacement(self, secret=NEW):
        """Begin a replacement, and go on with the new management token."""
        status, self.token = self.put("operator/secrets", {"SecretID": secret}), secret
        return status

    def replace(self, secret=NEW):
        """Replace the secrets, and wait until all datacenters are done."""
        number = self.request_replacement(secret)["Number"]
        self.cluster.until(lambda: all(self.is_done(name, number) for name in self.datacenters), 90)

    def is_done(self, datacenter, number):
        """Whether a datacenter's leader has finished the replacement with a number."""
        leader = self.cluster.leader(datacenter)
        replacement = leader and last_replacement(leader.agent.server.store)
        return bool(replacement) and (replacement.number, replacement.phase) == (number, "")

    def status(self, datacenter="dc1"):
        """The JSON of a datacenter's progress."""
        return self.get(self.agent, f"/v1/operator/secrets?dc={datacenter}")

    def secrets(self):
        """The secrets of all datacenters' tokens."""
        stores = [self.leader(name).agent.server.store for name in self.datacenters]
        return {secret for store in stores for secret in store.tables.acl.tokens.rows} - {"anonymous"}

    def manages(self, agent, token=None):
        """Whether a token has C{acl:write} at an agent: it then sees the operator's secret."""
        return self.token.encode() in self.ask(agent, "GET", "/v1/acl/tokens", token=token).body

    def is_current(self, agent):
        """Whether an agent has tokens that exist, and serves the operator."""
        credentials = secured(agent).credentials
        return {credentials.agent_token, credentials.dns_token} <= self.secrets() and self.manages(agent)

    def assertReplaced(self, known):
        """None of the C{known} secrets remains, and all agents work."""
        self.wait(lambda: not known & self.secrets(), 60)
        self.wait(lambda: all(map(self.is_current, self.cluster.agents.values())), 60)
