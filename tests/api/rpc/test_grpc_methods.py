"""The gRPC methods for Consul's agents give the same results as RPC."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.rpc.grpc_client import Client, framed
from txconsul.api.rpc.grpc_methods import GRPCMethods
from txconsul.language.go.time import pack_time
from txconsul.net.grpc.server import StatusCode
from txconsul.records.base import Record
from txconsul.records.codec.peering import coder
from txconsul.records.command import Command
from txconsul.records.config_entry.exported_services import (
    ExportedService,
    ExportedServicesConfigEntry,
    ServiceConsumer,
)
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.peering import Peering, PeeringWriteRequest, StreamStatus
from txconsul.state.commands import encode_command

PEERING = "/hashicorp.consul.internal.peering.PeeringService/"
EXPORTED = "/hashicorp.consul.internal.configentry.ConfigEntryService/GetResolvedExportedServices"
ID = "11111111-aaaa-4aaa-8aaa-000000000001"


class Desk:
    """Replaces the peering service."""

    def with_stream_status(self, peering: Peering) -> Peering:
        """Return a peering with its current status."""
        return replace(peering, stream_status=StreamStatus(last_send=pack_time(1_700_000_000_000_000_000)))


class AnsweringTests(SynchronousTestCase):
    """L{GRPCMethods} on a server with one peering and one exported service."""

    def setUp(self) -> None:
        """Create a connection to it."""
        self.served = Served()
        self.served.context.peering = Desk()  # type: ignore[assignment]
        self.write(Command.PEERING_WRITE, PeeringWriteRequest(peering=Peering(id=ID, name="east")))
        consumers = (ServiceConsumer(peer_name="east"),)
        entry = ExportedServicesConfigEntry(
            name="default", services=(ExportedService(name="web", consumers=consumers),)
        )
        self.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry))
        self.client = Client(dict(GRPCMethods(self.served.door).methods))

    def write(self, command: Command, record: Record) -> None:
        """Commit a command."""
        self.served.consensus.propose(encode_command(command, record), record)

    def ask(self, path: str, request: bytes = b"") -> tuple[list[bytes], dict[str, str]]:
        """Return the messages and headers of a response."""
        number = self.client.ask(path, framed(request))
        return self.client.messages(number), self.client.ended.get(number, {})

    def test_peerings(self) -> None:
        """
        C{PeeringList} and C{PeeringRead} return the stored peering with its stream status and the query's metadata in
        the headers. Reading an unknown peering returns an empty message.
        """
        for path, request in ((f"{PEERING}PeeringList", b""), (f"{PEERING}PeeringRead", b"\x0a\x04east")):
            (message,), headers = self.ask(path, request)
            self.assertEqual(message[:1], b"\x0a")
            found: Any = coder(Peering).decode(message[2:])
            self.assertEqual((found.id, found.name), (ID, "east"))
            self.assertIsNotNone(found.stream_status.last_send)
            self.assertEqual(
                {name: headers[name] for name in ("grpc-status", "index", "knownleader", "lastcontact")},
                {"grpc-status": "0", "index": "1", "knownleader": "true", "lastcontact": "0s"},
            )
        self.assertEqual(self.ask(f"{PEERING}PeeringRead", b"\x0a\x04west")[0], [b""])

    def test_exported(self) -> None:
        """C{GetResolvedExportedServices} returns the service C{web} with its consumer, the peer C{east}."""
        (message,), _ = self.ask(EXPORTED)
        self.assertEqual(message, b"\x0a\x0d\x0a\x03web\x1a\x06\x0a\x04east")

    def test_refused(self) -> None:
        """
        An invalid peer name gets the gRPC status C{INVALID_ARGUMENT} with the endpoint's error text, and a malformed
        request gets that status too.
        """
        _, headers = self.ask(f"{PEERING}GenerateToken", b"\x0a\x01-")
        self.assertEqual(headers["grpc-status"], str(int(StatusCode.INVALID_ARGUMENT)))
        self.assertIn("- is not a valid peer name", headers["grpc-message"])
        self.assertEqual(self.ask(EXPORTED, b"\x0a\xff")[1]["grpc-status"], str(int(StatusCode.INVALID_ARGUMENT)))
