"""Snapshot files, and commands that work with them against an agent in memory."""

from io import BytesIO
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke
from txconsul.cli.api_client import APIClient, APIResponse
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.storage.snapshot_archive import write_archive
from txconsul.testing import MemoryCluster


def state_of(*records):
    """Return a snapshot's state with these pairs of a type and a value."""
    return pack({"LastIndex": 9}) + b"".join(bytes([type_]) + pack(value) for type_, value in records)


def archive_of(state):
    """Return an archive with the right checksums."""
    meta = SnapshotMeta(version=1, id="2-9-1700000000000", index=9, term=2, size=len(state))
    return b"".join(write_archive(meta, BytesIO(state), 0))


class SnapshotCommandTestCase(SynchronousTestCase):
    """
    Runs commands against one server.

    @ivar requests: those of the commands, as C{"PUT /v1/txn"}.
    """

    def start(self, **configuration):
        self.cluster = self.enterContext(MemoryCluster(configuration=configuration))
        self.requests = []

    def ask(self, method, path, body=b""):
        response = self.cluster["server1"].ask(method, f"/v1/{path}", body, {"X-Consul-Token": "root"})
        self.assertIn(response.status, (200, 404), response.body)
        return response

    def file(self, data):
        path = Path(self.mktemp())
        path.write_bytes(data)
        return str(path)

    def save(self):
        """Return the name of a new snapshot."""
        return self.file(self.ask("GET", "snapshot").body)

    def exchange(self, request):
        self.requests.append(f"{request.method} {request.target}")
        body = request.body if isinstance(request.body, bytes) else b"".join(request.body or ())
        headers = {name: value for name, value in request.headers.items() if name != "Content-Length"}
        response = self.cluster["server1"].ask(request.method, request.target, body, headers)
        return APIResponse(response.status, response.headers, BytesIO(response.body))

    def connect(self, settings):
        return APIClient(settings, lambda request: self.exchange(request))

    def command(self, *words):
        return invoke(*words, agent=self)
