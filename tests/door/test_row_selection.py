"""Which rows a read selects and in which order, and which tokens share its result."""

from itertools import product
from math import inf
from types import SimpleNamespace

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.steps import finish
from txconsul.door import long_reads
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.instance_selection import select
from txconsul.door.rtt_sort import distance_of
from txconsul.errors import PermissionDenied
from txconsul.records.catalog.coordinates import Coordinate, CoordinateBatch
from txconsul.records.catalog.nodes import CheckServiceNode, Node, RegisterRequest
from txconsul.records.catalog.prepared_queries import ServiceQuery
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.health import HealthCheck
from txconsul.records.query import QueryOptions, QuerySource
from txconsul.serf.coordinate import ORIGIN


class SelectionTests(EndpointTestCase):
    """The instances of a prepared query."""

    def test_select(self):
        """
        A prepared query selects instances by health, ignored checks, node and service metadata, and required or
        excluded tags.
        """
        rows = {
            status: CheckServiceNode(
                node=Node(meta={"is": status}),
                service=NodeService(meta={"is": status}, tags=("All", status, status[1:])),
                checks=(HealthCheck(check_id="c", status=status),),
            )
            for status in ("passing", "warning", "critical")
        } | {"empty": CheckServiceNode()}
        for fields, names in (
            ({}, "passing warning empty"),
            ({"only_passing": True}, "passing empty"),
            ({"ignore_check_ids": ("c",)}, "passing warning critical empty"),
            ({"node_meta": {"is": "warning"}}, "warning"),
            ({"service_meta": {"is": "warning"}}, "warning"),
            ({"tags": ("all", "!warning")}, "passing"),
            ({"tags": ("!passing",)}, "warning empty"),
            ({"tags": ("passing",)}, "passing"),
        ):
            self.assertEqual(select(ServiceQuery(**fields), rows.values()), [rows[name] for name in names.split()])

    def test_near(self):
        """
        Nodes are sorted by distance only if the source node has a coordinate in this datacenter. Those without one come
        last.
        """
        for name in "ab":
            self.served.write(Command.REGISTER, RegisterRequest(node=name, address="a"))
        self.served.write(
            Command.COORDINATE_BATCH_UPDATE, CoordinateBatch(updates=(Coordinate(coord=ORIGIN, node="b"),))
        )
        for node, datacenter, names in (("b", "dc1", "ba"), ("b", "dc2", "ab"), ("a", "dc1", "ab"), ("", "dc1", "ab")):
            source = QuerySource(node=node, datacenter=datacenter)
            self.assertEqual(distance_of(self.store, source, "dc1") is None, names == "ab")
            rows = self.call("Catalog.ListNodes", datacenter="dc1", source=source)
            self.assertEqual("".join(row.node for row in rows), names)
        self.assertEqual(finish(long_reads.by_distance({"a": inf, "b": 2, "c": 1}.get, [*"abc"], str)), [*"cba"])


class StepTests(EndpointTestCase):
    """Work on rows pauses only if there are many."""

    def test_pauses(self):
        """Mapping, sorting and filtering rows pause between steps for many rows, but not for two."""
        self.patch(long_reads, "_SORTED_ROWS", long_reads.STEP_ROWS)
        token = permitted()
        for count in (2, 3 * long_reads.STEP_ROWS):
            rows = list(range(count))
            for steps in (
                long_reads.map_rows(int, rows),
                long_reads.sort_rows(rows, int),
                long_reads.filter_readable(token, rows, lambda authorizer, row: True),
            ):
                self.assertEqual(bool([*steps]), count > 2)
        self.assertEqual(finish(long_reads.filter_readable(token, iter([0, 1]), lambda _, row: row)), [1])

    def test_filter(self):
        """An expression selects from lists and from mappings."""
        rows = {name: Node(node=name) for name in "ab"}
        request = METHODS["Catalog.ListNodes"].request(options=QueryOptions(filter='Node == "b"'))
        row_filter = long_reads.filter_of(request, Node)
        self.assertEqual(
            finish(long_reads.filter_and_sort(self.store, request, row_filter, [*rows.values()], str)), [rows["b"]]
        )
        self.assertEqual(
            [finish(long_reads.apply_filter_to_values(one, rows)).keys() for one in (None, row_filter)],
            [{"a", "b"}, {"b"}],
        )

    def test_unreadable(self):
        """C{note_unreadable} marks the response as filtered even if the only hidden row comes after the first step."""
        token = permitted()
        finish(long_reads.note_unreadable(token, [*[True] * long_reads.STEP_ROWS, False], lambda _, row: row))
        self.assertTrue(token.filtered)

    def test_services(self):
        """The services of a node are read in steps only if there are many."""
        for count in (2, long_reads.STEP_ROWS + 1):
            for number in range(count):
                service = NodeService(id=str(number), service="s")
                self.served.write(Command.REGISTER, RegisterRequest(node="n", address="a", service=service))
            self.assertEqual(bool([*long_reads.by_id(self.store.catalog.services_on("n")[1][1])]), count > 2)


@slow
class ManyNamesTests(SynchronousTestCase):
    """The permissions for many names at once, which their common prefix may decide."""

    def test_as_each_name(self):
        """The unreadable names are those that are denied one by one, for rules above, at and below that prefix."""
        targets = ("node_prefix:%s:w", "node_prefix:%s:web", "node_prefix:%s:web1", "node:%s:web", "node:%s:web7")
        choices = [("", target % "read", target % "deny") for target in targets]
        lists = [
            {"web", other, *[f"web{n}" for n in range(count)]} for count in (9, 99) for other in ("web0", "a", "z")
        ]
        for default, *rules in product((False, True), *choices):
            token = permitted(" ".join(rules), default)
            for names in lists:
                denied = {name for name in names if not token.may("read", "node", name)}
                self.assertEqual(token.unreadable("node", names), denied, (default, rules))

    def test_none(self):
        """An empty set has no unreadable name."""
        self.assertEqual(permitted().unreadable("node", set()), set())


class SharingTests(EndpointTestCase):
    """A cached read that asks for a permission, and then returns one row."""

    def read(self, check, token, **options):
        def function(store, request, authorizer):
            self.runs += 1
            return 1, [] if check(authorizer) is False else ["row"]

        endpoint = SimpleNamespace(name="Test", of_peer=False, order_keys=None, function=function)
        vars(endpoint).update(view_index=lambda *_: 1, watch_keys=lambda *_: (), source=lambda store, request: store)
        request = METHODS["Catalog.ListNodes"].request(options=QueryOptions(**options))
        return self.served.door.views.read(endpoint, request, token)[1]

    def test_needs(self):
        """
        A token that lacks the permission that a read has checked never gets the cached result, whichever way it was
        checked. Tokens that have the permission share one read.
        """
        for check, enough, too_little in (
            (lambda token: token.may("write", "node", "n"), "node:write:n", "node_prefix:read:"),
            (lambda token: token.reads_every("node"), "node_prefix:read:", "node:read:n"),
            (lambda token: token.require("read", "acl"), "acl:read", ""),
            (lambda token: token.require_key_list(b""), "key_prefix:list:", "key_prefix:read:"),
        ):
            self.setUp()
            self.runs, lacking = 0, replace(permitted(too_little), key_lists=True)
            for is_cached in (False, True):
                try:
                    self.assertEqual(self.read(check, lacking), [])
                except PermissionDenied:
                    self.assertRaises(PermissionDenied, check, lacking)
                before = self.runs
                self.assertEqual([self.read(check, permitted(enough)) for _ in range(2)], [["row"]] * 2)
                self.assertEqual(self.runs - before, 0 if is_cached else 1)

    def test_readWithoutToken(self):
        """
        A result that was cached for the agent itself, with all permissions, is not given to a token that may not read
        it.
        """
        for default in (False, True):
            self.setUp()
            self.runs, token = 0, permitted("node_prefix:read: service_prefix:read: key:deny:k", default)
            results = [self.read(lambda one: one.may("read", "key", "k"), one) for one in (ALLOW_ALL, token)]
            self.assertEqual(results, [["row"], []])

    def test_filters(self):
        """A result with a filter is shared only among tokens that read the whole catalog."""
        for permissions, runs in (("", 2), ("node_prefix:read: service_prefix:read:", 1)):
            self.runs, tokens = 0, [permitted(permissions), permitted(permissions)]
            for token in tokens:
                self.read(lambda token: True, token, filter="a == 1")
            self.assertEqual(self.runs, runs)

    def test_ownFlag(self):
        """A token is not left marked as filtered after one of its responses was filtered."""
        token = permitted()
        endpoint = SimpleNamespace(of_peer=False, view_index=None)
        endpoint.function = lambda store, request, authorizer: (1, authorizer.filter_readable([1], lambda *_: False))
        results = [self.served.door.views.read(endpoint, None, one)[3] for one in (token, ALLOW_ALL)]
        self.assertEqual((results, token.filtered), ([True, False], False))
