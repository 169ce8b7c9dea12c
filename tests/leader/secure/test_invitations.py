"""The routes of invitations, and the permissions that lead to the agents' authority."""

from tests import slow
from tests.leader.secure.applicants import SecuredClusterTestCase, state_of
from txconsul.leader.secure import invitations
from txconsul.records.acl.builtin_policies import BUILTIN_POLICIES, MANAGEMENT
from txconsul.records.secure.invitation import parse_invitation


@slow
class InvitationRouteTests(SecuredClusterTestCase):
    def test_throughClientAgent(self):
        """
        Invitations can be created, listed and deleted through a client agent; by default one admits one client within
        an hour. Addresses get the default port, and each invalid field gets status 400 with the cause.
        """
        cluster = self.start(1, 1)
        via = cluster.clients[0]
        created = self.ask("PUT", "invitation", {"Description": "mine"}, via=via).json()
        line = parse_invitation(created.pop("Invitation"))
        self.assertEqual((line.role, line.addresses), ("client", (f"{cluster.leader().address}:8300",)))
        self.assertEqual((created["Uses"], created["Used"], created["Datacenter"]), (1, 0, "dc1"))
        stored = state_of(cluster.leader()).invitations[created["ID"]]
        self.assertEqual(round(stored.expires - cluster.leader().agent.context.secure.now()), 3600)
        self.assertIn(created, self.ask("GET", "invitations", via=via).json())
        for status in (200, 404):
            self.assertEqual(self.ask("DELETE", f"invitation/{created['ID']}", via=via).status, status)
        addresses = ["consul.example.com", "[fd00::1]:1", "fd00::2", "10.0.0.1"]
        self.assertEqual(
            parse_invitation(cluster.invite(Addresses=addresses)).addresses,
            ("consul.example.com:8300", "[fd00::1]:1", "[fd00::2]:8300", "10.0.0.1:8300"),
        )
        for body, cause in (
            ({"Role": "root"}, "Role must be"),
            ({"Uses": -1}, "Uses must be between 1 and 100000"),
            ({"Uses": 100_001}, "Uses must be"),
            ({"TTL": "999ms"}, "TTL must be between 1s and 8760h"),
            ({"TTL": "8761h"}, "TTL must be"),
            ({"Description": "x" * 257}, "longer than 256"),
            ({"Addresses": ["a"] * 17}, "at most 16"),
            *(({"Addresses": [bad]}, "is not HOST") for bad in ("", "a b", "a:0", "a:b", "http://a")),
            ({"Role": "server", "Datacenter": "dc2"}, "are for the role"),
            ({"Role": "datacenter"}, "needs a name"),
            ({"Role": "datacenter", "Datacenter": "a.b"}, "needs a name"),
            ({"Role": "datacenter", "Datacenter": "DC1"}, "exists already"),
            ({"Role": "datacenter", "Datacenter": "dc2", "Uses": 2}, "has one use"),
        ):
            response = self.ask("PUT", "invitation", body, via=via)
            self.assertEqual(response.status, 400, body)
            self.assertIn(cause, response.text)

    def test_limits(self):
        """Only open invitations count. Closed ones make room, and are deleted a day after their expiry."""
        self.patch(invitations, "OPEN_MAX", 2)
        self.patch(invitations, "ROWS_MAX", 3)
        leader = self.start().leader()
        for _ in range(3):
            statuses = [self.ask("PUT", "invitation", {"TTL": "1s"}).status for _ in range(3)]
            self.assertEqual(statuses, [200, 200, 429])
            self.cluster.advance(1.5)
        self.assertEqual((self.ask("GET", "invitations").json(), len(state_of(leader).invitations)), ([], 3))
        leader.wall_offset = invitations.KEPT_SECONDS
        self.cluster.until(lambda: not state_of(leader).invitations, invitations.CHECK_SECONDS + 1)

    def test_belowACLWrite(self):
        """
        A token with every permission except C{acl:write} cannot create or delete invitations, take a snapshot or
        bootstrap ACLs. It can neither change nor read the secrets of the secured cluster.
        """
        leader = self.start().leader()
        rules = BUILTIN_POLICIES[MANAGEMENT].rules.replace('acl = "write"', 'acl = "read"')
        self.ask("PUT", "acl/policy", {"Name": "operator", "Rules": rules})
        token = self.ask("PUT", "acl/token", {"Policies": [{"Name": "operator"}]}).json()["SecretID"]
        self.cluster.invite()
        before = state_of(leader).cluster
        (listed,) = self.ask("GET", "invitations", token=token).json()
        self.assertEqual(listed.keys() & {"Hash", "Invitation"}, set())
        for method, target in (
            ("PUT", "invitation"),
            ("DELETE", f"invitation/{listed['ID']}"),
            ("GET", "snapshot"),
            ("PUT", "acl/bootstrap"),
        ):
            self.assertEqual(self.ask(method, target, token=token).status, 403, target)
        self.assertEqual(self.ask("GET", "invitations", token="").status, 403)
        change = {"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}}
        self.assertEqual(self.ask("PUT", "connect/ca/configuration", change, token).status, 200)
        self.assertEqual(state_of(leader).cluster, before)
        targets = ("connect/ca/configuration", "connect/ca/roots", "agent/connect/ca/leaf/server", "acl/tokens")
        for target in (*targets, "agent/self", "txconsul/diagnosis"):
            response = self.ask("GET", target, token=token)
            self.assertEqual(response.status, 200, target)
            for secret in (
                before.private_key.split()[4],
                before.replication_token,
                before.authority.roots[0].split()[2],
            ):
                self.assertNotIn(secret, response.text, target)
