"""The encoding of messages between cluster peers."""

import contextlib

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import ConnectProxyConfig, Locality, NodeService, ServiceAddress, Weights
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.codec.peer_stream import KINDS, SERVICE, decode, encode
from txconsul.records.health import HealthCheck, HealthCheckDefinition
from txconsul.records.peer_stream import (
    ExchangeSecretRequest,
    ExportedInstances,
    Heartbeat,
    Open,
    RefusalReason,
    ReplicationMessage,
    ReplicationRequest,
    ReplicationResponse,
    Terminated,
    TypedMessage,
)
from txconsul.records.peering import RemoteInfo


class MessageTests(SynchronousTestCase):
    """L{encode} and L{decode}."""

    def test_bytes(self) -> None:
        """The bytes are the same as Consul's, for the shortest messages."""
        for message, data in (
            (ReplicationMessage(terminated=Terminated()), b"\x22\0"),
            (ReplicationMessage(heartbeat=Heartbeat()), b"\x2a\0"),
            (ReplicationMessage(request=ReplicationRequest(response_nonce="1")), b"\x12\x03\x12\x011"),
            (ExchangeSecretRequest(peer_id="a", establishment_secret="b"), b"\x0a\x01a\x12\x01b"),
        ):
            self.assertEqual((encode(message), decode(type(message), data)), (data, message))

    def test_back(self) -> None:
        """Exported instances and the open, request and response messages are unchanged after encoding and decoding."""
        service = NodeService(
            id="web",
            service="web",
            tags=("a", "b"),
            port=80,
            meta={"k": "v"},
            tagged_addresses={"lan": ServiceAddress(address="10.0.0.1", port=1)},
            weights=Weights(passing=1, warning=2),
            proxy=ConnectProxyConfig(config={"list": [1.5, "x", None], "map": {"a": True}}),
            locality=Locality(region="r"),
        )
        definition = HealthCheckDefinition(http="http://x", interval=1_500_000_000, header={"a": ("b", "c")})
        check = HealthCheck(check_id="web", status="passing", definition=definition)
        one = ExportedInstances(nodes=(CheckServiceNode(node=Node(node="n"), service=service, checks=(check,)),))
        self.assertEqual(decode(ExportedInstances, encode(one)), one)
        for message in (
            ReplicationMessage(open=Open(peer_id="a", stream_secret_id="b", remote=RemoteInfo(datacenter="dc1"))),
            ReplicationMessage(
                request=ReplicationRequest(resource_url=SERVICE, error=RefusalReason(code=13, message="why"))
            ),
            ReplicationMessage(
                response=ReplicationResponse(nonce="1", resource=TypedMessage(type_url=SERVICE, value=encode(one)))
            ),
        ):
            self.assertEqual(decode(ReplicationMessage, encode(message)), message)

    @given(st.binary(max_size=100), st.sampled_from([ReplicationMessage, ExchangeSecretRequest, *KINDS.values()]))
    def test_anyBytes(self, data: bytes, record: type) -> None:  # type: ignore[type-arg]
        """Any bytes are a message or refused."""
        with contextlib.suppress(BadMessage):
            decode(record, data)
