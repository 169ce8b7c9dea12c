"""ACLs, config entries, intentions and snapshots."""

import json
from datetime import timedelta

from tests.client.administration import ACL, AdministrationMixin
from tests.client.simulated import ClientTestCase, Program
from txconsul.api.methods.history import page
from txconsul.client import Client, ClientError
from txconsul.net.http_client.response import Response
from txconsul.testing import MemoryCluster


class AdministrationTests(AdministrationMixin, ClientTestCase):
    """A server that denies everything without a token."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(configuration={"acl": ACL}).start()
        self.addCleanup(self.cluster.stop)
        self.client = self.client_with("root")

    def client_with(self, token: str) -> Client:
        return Program(self.cluster, f"program{len(self.cluster.wire.hosts)}", token=token).client

    def respond_with(self, data: bytes) -> list[bytes]:
        """Replace the agent's responses, and return the list of the bodies that are sent."""
        sent = []

        async def request(method, path, params, body=b"", **options):
            sent.append(body)
            return Response(200, "OK", {}, data, len(data))

        self.patch(self.client._connection, "request", request)
        return sent

    def test_history(self) -> None:
        """The history lists an object's changes since a time, with their author and contents."""
        for protocol in ("tcp", "http", "grpc"):
            self.result(self.client.config.put("service-defaults", "db", {"Protocol": protocol}))
        second = self.result(self.client.history.get_all(limit=2))[1]
        changes = self.result(
            self.client.history.get_all(
                "service-defaults", "db", since=second.time - timedelta(microseconds=1), content=True
            )
        )
        self.assertEqual(
            [(one.before["Protocol"], one.after["Protocol"]) for one in changes], [("http", "grpc"), ("tcp", "http")]
        )
        self.assertEqual(second.author.name, "Initial Management Token")

    def test_historyPages(self) -> None:
        """Without a limit, the history lists the changes of all pages."""
        whole = self.result(self.client.history.get_all())
        self.patch(page, "ROWS_MAX", 1)
        self.assertEqual(self.result(self.client.history.get_all(limit=None)), whole)

    def test_newerFields(self) -> None:
        """Unknown fields are written back, also empty and nested ones."""
        acl, new = self.client.acl, {"New": {"A": [1]}, "Other": False}
        links = {"Policies": [{"ID": "p", **new}], "ServiceIdentities": [{"ServiceName": "web", **new}]}
        for part, names, fields in (
            (acl.tokens, ["a"], {"AccessorID": "a", **links}),
            (acl.roles, ["a"], {"ID": "a", "Name": "b", **links}),
            (acl.policies, ["a"], {"ID": "a", "Name": "b", "Rules": "c"}),
            (self.client.intentions, ["a", "b"], {"SourceName": "a", "DestinationName": "b", "Permissions": [new]}),
        ):
            sent = self.respond_with(json.dumps(fields | new).encode())
            self.result(part.update(self.result(part.get(*names))))
            self.assertEqual(json.loads(sent[-1]), fields | new)

    def test_badResponses(self) -> None:
        """
        C{snapshot.save} and C{tokens.get} raise L{ClientError} for an empty or truncated body, or JSON of the wrong
        form.
        """
        archive = self.result(self.client.snapshot.save())
        for data in (b"", archive[:-1], archive[:-8] + b"connection reset", b'{"AccessorID": 1}', b"[1]"):
            self.respond_with(data)
            self.assertRaises(ClientError, self.result, self.client.snapshot.save())
            self.assertRaises(ClientError, self.result, self.client.acl.tokens.get("a"))
