"""The SPIFFE ids of the mesh."""

import contextlib

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.connect.ca.spiffe import (
    AgentID,
    AuthorityID,
    BadSpiffeID,
    GatewayID,
    ServerID,
    ServiceID,
    SpiffeID,
    parse_spiffe_id,
    trust_domain,
)

HOST = trust_domain("11111111-2222-3333-4444-55555555555A")
NAMES = st.text(min_size=1).filter(lambda text: text.isprintable())


class SpiffeTests(SynchronousTestCase):
    """Ids are formatted and parsed."""

    def test_texts(self) -> None:
        """Each kind of id has its own path, as in Consul's certificates."""
        for id, path in (
            (ServiceID(HOST, "dc1", "web"), "/ns/default/dc/dc1/svc/web"),
            (AgentID(HOST, "dc1", "n1"), "/agent/client/dc/dc1/id/n1"),
            (ServerID(HOST, "dc1"), "/agent/server/dc/dc1"),
            (GatewayID(HOST, "dc1"), "/gateway/mesh/dc/dc1"),
            (AuthorityID(HOST), ""),
        ):
            text = f"spiffe://11111111-2222-3333-4444-55555555555a.consul{path}"
            self.assertEqual(str(id), text)
            self.assertEqual(parse_spiffe_id(text), id)

    def test_partitions(self) -> None:
        """Ids of the Enterprise edition are parsed."""
        id = parse_spiffe_id("spiffe://a.consul/ap/east/ns/shop/dc/dc1/svc/web")
        self.assertEqual(id, ServiceID("a.consul", "dc1", "web", "shop", "east"))

    def test_refused(self) -> None:
        """
        A SPIFFE ID with another scheme, an incomplete or longer path, a query or a fragment raises L{BadSpiffeID}.
        """
        for text in (
            "",
            "http://a.consul/ns/default/dc/dc1/svc/web",
            "spiffe://localhost",
            "spiffe://a.consul/ns/default/dc/dc1/svc/",
            "spiffe://a.consul/ns/default/dc/dc1/svc/web/more",
            "spiffe://a.consul/ns/default/dc/dc1/svc/web?x=1",
            "spiffe://a.consul/agent/server/dc/dc1#x",
        ):
            self.assertRaises(BadSpiffeID, parse_spiffe_id, text)

    def test_longHost(self) -> None:
        """A long host with a query is refused. A pattern that backtracks would need an hour for it."""
        self.assertRaises(BadSpiffeID, parse_spiffe_id, f"spiffe://{'a' * 1_000_000}?")

    def test_otherScheme(self) -> None:
        """The error for another scheme names that as the cause."""
        error = self.assertRaises(BadSpiffeID, parse_spiffe_id, "http://a.consul/ns/default/dc/dc1/svc/web")
        self.assertIn("must have 'spiffe' scheme", str(error))

    @given(NAMES, NAMES)
    def test_anyName(self, datacenter: str, name: str) -> None:
        """A name with any characters, including slashes, is parsed to the same text."""
        for id in (ServiceID(HOST, datacenter, name), AgentID(HOST, datacenter, name)):
            self.assertEqual(parse_spiffe_id(str(id)), id)

    @given(st.text())
    def test_anyText(self, text: str) -> None:
        """Parsing arbitrary text as a SPIFFE ID raises no other error than L{BadSpiffeID}."""
        for one in (text, f"spiffe://{text}", f"spiffe://a.consul/{text}"):
            with contextlib.suppress(BadSpiffeID):
                self.assertIsInstance(parse_spiffe_id(one), SpiffeID)
