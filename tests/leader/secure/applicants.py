"""Sends setup requests to the servers of a L{MemoryCluster}, as a new machine would, but with any content."""

from random import Random
from uuid import UUID

from twisted.trial.unittest import SynchronousTestCase

from txconsul.connect.ca.agents_authority import new_private_key, self_signed
from txconsul.records.secure.invitation import parse_invitation
from txconsul.records.secure.setup import REDEEM, RENEW, SetupRefused, SetupRequest
from txconsul.rpc.setup.client import ExpectedServer, SetupIdentity, setup_call
from txconsul.state.secure import secure_state
from txconsul.testing import MemoryCluster


def state_of(server):
    """The parsed rows at a server."""
    return secure_state(server.agent.context.store)


class Applicant:
    """A key, a name and an invitation, on a host of its own."""

    def __init__(self, cluster, name, line):
        self.cluster, self.name, self.invitation = cluster, name, parse_invitation(line)
        random = Random(f"{name} {len(cluster.applicants)}")
        cluster.applicants.append(self)
        self.address = f"10.9.0.{len(cluster.applicants)}"
        self.network = cluster.wire.host(f"applicant{len(cluster.applicants)}", self.address)
        self.node_id = str(UUID(bytes=random.randbytes(16)))
        self.key = new_private_key(random.randbytes)
        self.identity = SetupIdentity((self_signed(self.key, 1e9, random.randbytes),), self.key)

    def send(self, server, **fields):
        """Return a Deferred of the credentials. By default the request redeems the invitation."""
        invitation = self.invitation
        usual = {"kind": REDEEM, "node_name": self.name, "node_id": self.node_id, "role": invitation.role}
        request = SetupRequest(**{**usual, "secret": invitation.secret, **fields})
        expected = ExpectedServer(invitation.server_name, {invitation.fingerprint})
        now = server.agent.context.secure.now
        called = setup_call(self.network, f"{server.address}:8300", request, self.identity, expected, now)
        return called.addCallback(lambda response: response.credentials)

    def redeem(self, server=None, **fields):
        """Return the credentials; by default from the leader."""
        return self.cluster.result(self.send(server or self.cluster.leader(), **fields))

    def renew(self, token, server=None, **fields):
        """Return the credentials."""
        return self.redeem(server, kind=RENEW, secret="", token=token, **fields)


class SecuredClusterTestCase(SynchronousTestCase):
    """Makes secured clusters and applicants."""

    def start(self, servers=1, clients=0):
        self.cluster = MemoryCluster(servers, clients, secure=True)
        self.cluster.applicants = []
        self.addCleanup(self.cluster.stop)
        return self.cluster.start()

    def applicant(self, name="new", line=None, role="client", **body):
        return Applicant(self.cluster, name, line or self.cluster.invite(role, **body))

    def followers(self):
        return [server for server in self.cluster.servers if server.is_up and server is not self.cluster.leader()]

    def ask(self, method, target, body=b"", token=None, via=None):
        """An HTTP request; by default to the leader, with the management token."""
        headers = {"X-Consul-Token": self.cluster.management_token if token is None else token}
        return (via or self.cluster.leader()).ask(method, f"/v1/{target}", body, headers)

    def assertRefused(self, cause, function, *arguments, is_final=True, **fields):
        refusal = self.assertRaises(SetupRefused, function, *arguments, **fields)
        self.assertIn(cause, str(refusal))
        self.assertEqual(refusal.is_final, is_final)
