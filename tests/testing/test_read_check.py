"""The check of the declarations of reads."""

from dataclasses import replace
from inspect import unwrap
from random import Random

from msgspec import structs
from twisted.trial.unittest import SynchronousTestCase

from simulation.reads.read_check import WITHOUT_INDEX, UndeclaredDependency, checked
from tests import slow, tries
from tests.api.methods.command_samples import IDS, INGRESS
from tests.api.methods.following import Server
from tests.api.methods.read_samples import requests
from tests.api.methods.serving import evaluated
from txconsul.api.methods.all_methods import METHODS
from txconsul.door.method_registry import Read
from txconsul.errors import TxconsulError
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.requests import DCSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.kv.keys import KeyRequest
from txconsul.state.db import watches
from txconsul.state.db.watches import table


class ReadCheckTests(SynchronousTestCase):
    """A read fails if it uses something that it does not declare."""

    def setUp(self):
        server = Server(Random(1))
        server.write(100)
        server.apply([(Command.REGISTER, RegisterRequest(node="own", service=NodeService(id="web", service="web")))])
        self.store = server.store

    def undeclared(self, method, request, **changes):
        """The complaint about a read with another declaration; empty for none."""
        read = METHODS[method]
        changed = checked(replace(read, **{"function": unwrap(read.function), **changes}))
        try:
            evaluated(changed, changed.source(self.store, request), request)
        except UndeclaredDependency as error:
            return str(error)
        except TxconsulError:
            pass
        return ""

    def test_everyReadIsChecked(self):
        """
        Each read method that is stripped of its watch keys is reported as having an undeclared dependency. Only the
        methods in C{WITHOUT_INDEX} are not checked.
        """
        for method, request in requests():
            complaint = self.undeclared(method, request, watch=lambda request: (), watch_state=None)
            self.assertIn(f"{method} does not declare", complaint)
        unchecked = {name for name, m in METHODS.items() if type(m) is Read and not hasattr(m.function, "is_checked")}
        self.assertEqual(unchecked, WITHOUT_INDEX)

    @slow
    def test_unusualRequests(self):
        """The declarations also hold if any one field of a request has an unusual value."""
        unusual = {
            str: ("", "*", "WEB", "bar", "N1", IDS[0].upper(), INGRESS, "ingress-gateway", "terminating-gateway"),
            bytes: (b"", b"a", b"a/c/", b"z", b"\xff", b"a\xff"),
            bool: (True,),
        }
        complaints = set()
        for method, request in Random(1).sample(requests(), min(len(requests()), tries(200))):
            for field in set(request.__struct_fields__) - {"datacenter", "token"}:
                for value in unusual.get(type(getattr(request, field)), ()):
                    if complaint := self.undeclared(method, structs.replace(request, **{field: value})):
                        complaints.add(f"{field}={value!r}: {complaint}")
        self.assertEqual(complaints, set())

    def test_missingTable(self):
        """
        If C{UI.Services} declared only the tables of nodes, services and checks, its use of the gateways would be
        reported as undeclared. With its real declaration, nothing is reported.
        """
        catalog = (table("nodes"), table("services"), table("checks"))
        self.assertEqual(self.undeclared("UI.Services", DCSpecificRequest()), "")
        self.assertIn(
            "gateways_by_service", self.undeclared("UI.Services", DCSpecificRequest(), watch=lambda _: catalog)
        )

    def test_narrowKey(self):
        """
        A read of a service's health is reported if it declares only the watch key of another service, or a key that
        does not cover checks.
        """
        request = ServiceSpecificRequest(service_name="web")
        for key, part in ((watches.service("db"), "services_by_name['web']"), (watches.instances("web"), "checks")):
            self.assertIn(part, self.undeclared("Health.ServiceNodes", request, watch=lambda _, key=key: (key,)))

    def test_prefix(self):
        """
        Listing the keys below C{a/} is covered by a declared watch on that prefix or a shorter one, but not by a longer
        or different prefix.
        """
        for prefix, is_covered in ((b"", True), (b"a/", True), (b"a/b", False), (b"b", False)):
            keys = (watches.kv_prefix(prefix),)
            complaint = self.undeclared("KVS.List", KeyRequest(key=b"a/"), watch=lambda _, k=keys: k, watch_state=None)
            self.assertEqual(not complaint, is_covered, prefix)

    def test_partWithoutWatchKeys(self):
        """
        A read is reported if it uses a part of the state that has no watch keys, such as the system metadata or the
        expiring keys.
        """
        for name, function in (
            ("system-metadata", lambda store, *_: (1, [store.virtual_ips.enabled])),
            ("expiring_keys", lambda store, *_: (1, [store.tables.expiring_keys])),
        ):
            self.assertIn(name, self.undeclared("Catalog.ListNodes", DCSpecificRequest(), function=function))

    def test_token(self):
        """A cached read may use the permissions of a token, but not its identity."""

        def own_accessor(store, request, authorizer):
            return 1, [authorizer.may("read", "acl"), authorizer.accessor]

        request = DCSpecificRequest()
        complaint = self.undeclared("Catalog.ListNodes", request, function=own_accessor)
        self.assertEqual(complaint, "Catalog.ListNodes does not declare that it depends on authorizer.accessor")
        self.assertEqual(self.undeclared("Catalog.ListNodes", request, function=own_accessor, view_index=None), "")
