"""What an operator does with the tokens, the mesh's key and the snapshots of a secured cluster."""

from random import Random

from tests.agent.secure.operated import OperatedTestCase
from txconsul.connect.ca.signing import new_key

MANAGEMENT = {"Policies": [{"Name": "global-management"}]}
CA = "connect/ca/configuration"


class Operating:
    """An operator's steps at C{self.agent}, with the management token C{self.token}."""

    def call(self, method, target, body=b"", token=None):
        response = self.agent.ask(method, f"/v1/{target}", body, {"X-Consul-Token": token or self.token})
        self.assertEqual(response.status, 200, response.text)
        return response

    def save(self):
        return self.call("GET", "snapshot").body

    def restore(self, archive):
        """Restore a snapshot, and return the notices."""
        response = self.call("PUT", "snapshot", archive)
        return response.json()["Notices"] if response.body else []

    def create(self, **fields):
        return self.call("PUT", "acl/token", MANAGEMENT | fields).json()["SecretID"]

    def accessor(self, secret):
        return self.call("GET", "acl/token/self", token=secret).json()["AccessorID"]

    def delete(self, secret):
        """Delete a token, and return its accessor ID."""
        self.call("DELETE", f"acl/token/{(accessor := self.accessor(secret))}")
        return accessor

    def replace_token(self, **fields):
        """Replace C{self.token}, and return the old one's accessor ID."""
        old, self.token = self.token, self.create(**fields)
        return self.delete(old)

    def create_by_role(self):
        """Return a new token that has its management rights by a new role."""
        role = self.call("PUT", "acl/role", MANAGEMENT | {"Name": "admin"}).json()
        return self.create(Policies=[], Roles=[{"ID": role["ID"]}])

    def create_ordinary(self):
        return self.create(Policies=[], ServiceIdentities=[{"ServiceName": "web"}])

    def notice(self, text, *secrets):
        return f"{text}: {', '.join(sorted(map(self.accessor, secrets)))}"

    def managers(self, *secrets):
        """Return for each token whether it may list the tokens."""
        return [self.agent.ask("GET", "/v1/acl/tokens", b"", {"X-Consul-Token": one}).status == 200 for one in secrets]

    def roots(self):
        """Return whether each root is active, by its ID."""
        return {root["ID"]: root["Active"] for root in self.call("GET", "connect/ca/roots").json()["Roots"]}

    def configure(self, **settings):
        present = self.call("GET", CA).json()
        self.call("PUT", CA, present | {"Config": present["Config"] | settings})

    def replace_key(self):
        self.configure(PrivateKey=new_key("ec", 256, Random(str(self.roots())).randbytes)[1])

    def assertSigns(self, roots):
        self.assertEqual(self.roots(), roots)
        self.cluster.advance(5)
        self.assertEqual(self.roots(), roots)
        self.call("GET", "agent/connect/ca/leaf/web")

    def found_again(self):
        """Lose C{self.agent}, the only server of its datacenter, and start a new one."""
        self.agent.kill()
        self.agent.invitation = ""
        self.agent.rebuild("11111111-1111-4111-8111-111111111111")
        self.agent.start()
        self.cluster.until(lambda: "management.token" in self.agent.files, 30)
        self.token = self.agent.files["management.token"].decode().strip()
        self.cluster.advance(2)


class OneServerTestCase(Operating, OperatedTestCase):
    def setUp(self):
        self.agent = self.start(1, 0)["server1"]
        self.cluster.advance(2)
