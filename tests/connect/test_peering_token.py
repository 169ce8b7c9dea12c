"""Peering tokens, which operators copy between clusters."""

import base64
import contextlib
import json
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding
from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.making import authority
from txconsul.connect.peering_token import check_peer_name, encode_token, read_token
from txconsul.errors import InvalidRequest
from txconsul.records.peering import PeeringToken, PeeringTokenRemote

PEM = authority(1)[1].public_bytes(Encoding.PEM).decode()


def written(**fields: Any) -> str:
    """Return any JSON in base64."""
    return base64.b64encode(json.dumps(fields).encode()).decode()


class TokenTests(SynchronousTestCase):
    """L{encode_token} and L{read_token}."""

    def test_back(self) -> None:
        """A token is decoded to the same values."""
        token = PeeringToken(
            ca=(PEM,),
            server_addresses=("10.0.0.1:8503", "[::1]:8503"),
            server_name="server.dc1.peering.x.consul",
            peer_id="11111111-aaaa-4aaa-8aaa-000000000001",
            establishment_secret="s",
            remote=PeeringTokenRemote(datacenter="dc1"),
        )
        self.assertEqual(read_token(encode_token(token)), token)

    def test_refused(self) -> None:
        """
        A peering token with invalid base64, or without a valid address, peer ID, CA or server name, is refused with the
        reason.
        """
        here = {"ServerAddresses": ["a:1"], "PeerID": "x"}
        for text, words in (
            ("***", "failed to decode token: illegal base64 data at input byte 0"),
            (written(PeerID="x"), "peering token server addresses value is empty"),
            (written(ServerAddresses=["a"]), "a is not a valid peering server address"),
            (written(ServerAddresses=["a:0"]), "a:0 is not a valid peering server address"),
            (written(ManualServerAddresses=["a:65536"]), "a:65536 is not a valid peering server address"),
            (written(**{**here, "PeerID": ""}), "peering token peer ID value is empty"),
            (written(**here, CA=["x"]), "peering token invalid CA: no PEM-encoded data found"),
            (written(**here, CA=[PEM]), "peering token server name value is empty"),
        ):
            self.assertEqual(str(self.assertRaises(InvalidRequest, read_token, text)), words)

    @given(st.one_of(st.text(max_size=50), st.binary(max_size=50).map(lambda data: base64.b64encode(data).decode())))
    def test_anyText(self, text: str) -> None:
        """Any text is a token or refused."""
        with contextlib.suppress(InvalidRequest):
            read_token(text)

    def test_names(self) -> None:
        """A peer's name is accepted only if it is a DNS label in lower case of at most 63 characters."""
        for name in ("a", "a-1", "x" * 63):
            check_peer_name(name)
        for name in ("", "-a", "a-", "A", "a.b", "x" * 64, "a\n"):
            self.assertRaises(InvalidRequest, check_peer_name, name)
