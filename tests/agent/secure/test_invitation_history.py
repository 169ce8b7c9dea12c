"""Invitations in the history."""

from tests import slow
from tests.agent.secure.operated import OperatedTestCase


@slow
class InvitationHistoryTests(OperatedTestCase):
    def setUp(self):
        self.server = self.start(1, 0)["server1"]
        body = {"Policies": [{"Name": "global-management"}]}
        self.job = self.ask(self.server, "PUT", "/v1/acl/token", body).json()
        body = {"Role": "server", "Uses": 3, "TTL": "1m"}
        self.made = self.ask(self.server, "PUT", "/v1/invitation", body, token=self.job["SecretID"]).json()

    def history(self, query="kind=invitation", **token):
        return self.ask(self.server, "GET", f"/v1/txconsul/history?content=true&{query}", **token)

    def test_creation(self):
        """A search by author finds an invitation with its role and uses."""
        (row,) = self.history(f"by={self.job['AccessorID']}").json()["Changes"]
        self.assertEqual((row["ID"], row["Name"], row["After"]["Uses"]), (self.made["ID"], "server", 3))

    def test_description(self):
        """An invitation with a description is found by that."""
        made = self.ask(self.server, "PUT", "/v1/invitation", {"Role": "client", "Description": "rack"}).json()
        self.assertEqual(
            [row["ID"] for row in self.history("kind=invitation&name=rack").json()["Changes"]], [made["ID"]]
        )

    def test_noSecret(self):
        """A row has neither the invitation's text nor its hash."""
        (row,) = self.history().json()["Changes"]
        self.assertEqual({*row["After"]}, {"Datacenter", "ExpirationTime", "ID", "Role", "Used", "Uses"})

    def test_deletion(self):
        """A deletion has its own author."""
        self.ask(self.server, "DELETE", f"/v1/invitation/{self.made['ID']}")
        row, own = self.history().json()["Changes"][0], self.ask(self.server, "GET", "/v1/acl/token/self").json()
        self.assertEqual((row["Action"], row["Author"]["AccessorID"]), ("delete", own["AccessorID"]))

    def test_expiry(self):
        """What the leader writes when an invitation expires has no row."""
        self.cluster.advance(120)
        self.assertEqual([row["Action"] for row in self.history().json()["Changes"]], ["create"])

    def test_needsACLRead(self):
        """A token without C{acl:read} gets no invitation."""
        token = self.ask(self.server, "PUT", "/v1/acl/token", {}).json()["SecretID"]
        self.assertEqual(self.history(token=token).status, 403)
        self.assertNotIn("invitation", [row["Kind"] for row in self.history("", token=token).json()["Changes"]])
