"""The work for one more object grows linearly, not quadratically. This is counted, not timed."""

from collections.abc import Hashable
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.state.db.sorted_rows import OrderedRows
from txconsul.state.db.table import Index

MANY = 500


class Name(str):
    """A name that counts its comparisons."""

    compared = 0

    def __eq__(self, other: object) -> bool:
        Name.compared += 1
        return str.__eq__(self, other)

    __hash__ = str.__hash__


class GrowthTests(SynchronousTestCase):
    """Rows with many names, and many rows with one name."""

    def test_one_more_name(self) -> None:
        """
        If a row with 500 names in an index gets one more name, the index makes fewer than 10 comparisons per name.
        """
        index: Index[str, int] = Index(lambda key, count: tuple([Name(number) for number in range(count)]))
        index.move("row", None, MANY)
        Name.compared = 0
        index.move("row", MANY, MANY + 1)
        self.assertEqual(len(index), MANY + 1)
        self.assertLess(Name.compared, 10 * MANY)

    def test_node_of_many_proxies(self) -> None:
        """Removing a node with 500 proxies of one service reads fewer than 10 keys per proxy from the indexes."""
        it = Driven()
        proxy = ConnectProxyConfig(destination_service_name="web")
        for number in range(MANY):
            service = NodeService(id=f"p{number}", service="web-proxy", kind="connect-proxy", proxy=proxy)
            it.register("n", service=service)
        given = 0
        keys = Index.keys

        def counted(index: Index[Any, Any], name: Hashable) -> list[Any]:
            nonlocal given
            found = keys(index, name)
            given += len(found)
            return found

        self.patch(Index, "keys", counted)
        it.deregister("n")
        self.assertEqual(it.store.tables.services.rows, {})
        self.assertLess(given, 10 * MANY)

    def test_node_of_many_services(self) -> None:
        """
        Removing a node with 500 services makes only 10 single deletions in sorted rows, not one per service. The
        service of another node stays.
        """
        it = Driven()
        for number in range(MANY):
            it.register("n", service=NodeService(id=f"s{number}", service=f"s{number % 10}"))
        it.register("other", service=NodeService(id="s", service="s5"))
        looked_for: list[Any] = []
        self.patch(OrderedRows, "discard", lambda rows, key: looked_for.append(key))
        it.deregister("n")
        self.assertEqual(len(looked_for), 10)  # the node, and the names that are gone in the list of upstreams
        self.assertEqual([key for key, _ in it.store.tables.services_in_order.all()], [("other", "s")])
