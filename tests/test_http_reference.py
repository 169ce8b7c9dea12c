"""The reference of the HTTP API is complete. C{tests/interop/test_openapi.py} compares it with an agent."""

import re
from functools import cache

from twisted.trial.unittest import SynchronousTestCase

from http_reference.document import ROUTES, make_document
from http_reference.examples import add_examples
from http_reference.operations import OPERATIONS
from http_reference.pages import make_index, make_pages
from http_reference.parameters import PARAMETERS
from http_reference.permissions import PERMISSION_NOTES
from tests import ROOT, long_search, slow
from txconsul.api.http.kv.extensions import WRITE

#: Parameters of all routes, other spellings, and those of Consul Enterprise.
NOT_LISTED = {"token", "pretty", "datacenter", "seperator", "ns", "partition", "segment", "sg", "sameness-group"}


@slow
class ReferenceTests(SynchronousTestCase):
    """The document and its pages."""

    def setUp(self) -> None:
        self.document = make_document()

    def test_everyRoute(self) -> None:
        """
        The reference of the HTTP API lists exactly the paths and methods in C{ROUTES}. A new route needs a row in
        L{http_reference.operations}.
        """
        listed = {(path.partition("{")[0], verb) for path, verbs in self.document["paths"].items() for verb in verbs}
        declared = {
            ("/v1/txconsul/kv/" if action is WRITE else path, "get" if verb == "*" else verb.lower())
            for path, route in ROUTES.items()
            for verb, action in route.methods.items()
        }
        self.assertEqual(listed, declared)

    def test_everyParameter(self) -> None:
        """Each parameter that the source of the routes reads is listed, and each description is used."""
        source = "".join(path.read_text() for path in (ROOT / "txconsul" / "api" / "http").rglob("*.py"))
        read = set(re.findall(r'(?:\b(?:target|query)\.(?:get|has|is_on)\(|\(target, )"([\w-]+)"', source))
        read |= set(re.findall(r'"([\w-]+)" in (?:target\.)?query', source))
        operations = [operation for verbs in self.document["paths"].values() for operation in verbs.values()]
        listed = [each for operation in operations for each in operation["parameters"] if each["in"] == "query"]
        self.assertEqual(read - {each["name"] for each in listed}, NOT_LISTED)
        self.assertEqual({each["description"] for each in listed}, {text for _, text in PARAMETERS.values()})

    def test_notes(self) -> None:
        """Each note about permissions belongs to a route."""
        requests = {usage.request for usages in OPERATIONS.values() for usage in usages}
        self.assertEqual(PERMISSION_NOTES.keys() - requests, set())


@cache
def with_examples():
    return add_examples(make_document())


@slow
class PageTests(SynchronousTestCase):
    """The pages, for which an agent runs the samples."""

    def test_index(self) -> None:
        """The index in the repository has the routes and the permissions that an agent has today."""
        stored = (ROOT / "docs/reference/index.md").read_text().splitlines()
        differing = set(stored) ^ set(make_index(with_examples(), has_pages=False).splitlines())
        self.assertEqual(sorted(differing), [], "run script/generate")

    @long_search
    def test_example(self) -> None:
        """The reference of C{GET /v1/kv/{key}} shows the required permission, a curl command and its response."""
        section = make_pages(with_examples())["keys.md"].partition("## `GET /v1/kv/{key}`")[2].partition("## ")[0]
        self.assertRegex(section, r'(?s)`key:read`.*\$ curl localhost:8500/v1/kv/shop/a\n.*"Value": "MQ=="')

    @long_search
    def test_pages(self) -> None:
        """A page shows a route's bodies, parameters and blocking. The site's navigation has all pages."""
        pages = make_pages(with_examples())
        section = pages["health.md"].partition("## `GET /v1/health/service/{service}`")[2].partition("## ")[0]
        for text in ("list of [CheckServiceNode](records.md#checkservicenode)", "): yes", "| `cached` | switch |"):
            self.assertIn(text, section)
        self.assertIn("- Body (optional): [NewSession]", pages["sessions.md"])
        self.assertIn("| `LockDelay` | duration | how long", pages["records.md"])
        self.assertEqual(re.findall(r".*(?:@ivar|\b[CL]\{).*", pages["records.md"]), [])
        self.assertEqual(set(re.findall(r"docs/reference/(\S+)", (ROOT / "mkdocs.yml").read_text())), set(pages))
