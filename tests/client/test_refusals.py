"""Which responses count as refusals, and after which ones a request is sent again."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.client.simulated import ClientTestCase
from txconsul.client import Client, Refused
from txconsul.client.agents.connections import AgentConnections
from txconsul.client.mesh.polling import _instance_rows
from txconsul.net.http_client.response import Response
from txconsul.records.mesh.subscriptions import INSTANCES, MeshSubscription

FILTERED = {"x-consul-results-filtered-by-acls": "true"}


def response(status, body, headers=None):
    return Response(status, "", {"x-consul-default-acl-policy": "deny", **(headers or {})}, body, len(body))


class RefusalTests(SynchronousTestCase):
    def test_unknownMethod(self):
        """An error that says that the servers lack the RPC method does not count as temporary."""
        self.assertFalse(Refused(500, "rpc: can't find method KVS.New").is_temporary)

    def test_allInstancesFiltered(self):
        """
        A list of instances that ACLs have filtered to nothing raises L{Refused} with 403, instead of counting as empty.
        """
        key = MeshSubscription(kind=INSTANCES, name="db")
        self.assertEqual(self.assertRaises(Refused, _instance_rows, key, response(200, b"[]", FILTERED)).status, 403)


class ReplacedTokenTests(ClientTestCase):
    def is_sent_again(self, method, first):
        """Return whether a request is repeated after this response, if the token's file has changed meanwhile."""
        file, responses = Path(self.mktemp()), [first, response(200, b"true")]
        file.write_text("old")

        async def request(*arguments):
            file.write_text("new")
            return responses.pop(0)

        self.patch(AgentConnections, "request", request)
        address, variables = f"{self.cluster['server1'].address}:8500", {"CONSUL_HTTP_TOKEN_FILE": str(file)}
        self.result(Client(address, network=self.program.network, environment=variables).request(method, "/v1/kv/a"))
        return not responses

    def test_onlyAfterRefusal(self):
        """
        After the token file has changed, a request is sent again only if it got a 403 or a list that ACLs have emptied.
        A successful write is not repeated.
        """
        for method, first, expected in (
            ("PUT", response(403, b"ACL not found"), True),
            ("PUT", response(200, b"true"), False),
            ("GET", response(200, b"[]\n", FILTERED), True),
            ("GET", response(200, b"[{}]", FILTERED), False),
            ("GET", response(200, b"[]"), False),
        ):
            self.assertEqual(self.is_sent_again(method, first), expected, first)
