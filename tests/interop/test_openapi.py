"""The OpenAPI document, with a public validator, the samples of all routes, and a generated client."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import SkipTest
from urllib.parse import parse_qs

from twisted.trial.unittest import SynchronousTestCase

from http_reference.document import make_document
from http_reference.examples import operation_of
from tests import long_search
from tests.api.http.route_samples import SAMPLES, Sample
from tests.api.http.sample_server import SECURED_SAMPLES, SINGLE_SERVER_SAMPLES, SampleServer
from tests.interop.discovering import DiscoveryTestCase, needs
from tests.real.process import ROOT

try:
    from jsonschema import Draft202012Validator
    from jsonschema.exceptions import best_match
    from openapi_spec_validator import OpenAPIV31SpecValidator
except ImportError:  # pragma: no cover
    skip = "the validator is not installed: pip install '.[openapi]'"

#: Where script/npm-packages puts the generator.
MODULES = ROOT / ".ci" / "npm" / "node_modules"
#: These samples have a parameter that their route ignores.
IGNORED = {"catalog/services?peer=east"}


def closed(schema: dict[str, Any]) -> dict[str, Any]:
    """Make a schema refuse fields that it does not list. The document allows them, for the sake of later releases."""
    return {**schema, "additionalProperties": False} if "properties" in schema else schema


class ValidatorTests(SynchronousTestCase):
    """openapi-spec-validator."""

    def test_valid(self) -> None:
        """The document is valid OpenAPI 3.1."""
        self.assertEqual([error.message for error in OpenAPIV31SpecValidator(make_document()).iter_errors()], [])


class SampleTests(SynchronousTestCase):
    """A server in memory gets the samples of all routes."""

    def setUp(self) -> None:
        self.document = json.loads(json.dumps(make_document()), object_hook=closed)

    def start(self, **options: bool) -> None:
        """Start the server."""
        self.server = SampleServer(**options)
        self.addCleanup(self.server.cluster.stop)

    def operation(self, sample: Sample) -> dict[str, Any]:
        return operation_of(self.document, sample)

    def mismatches(self, content: dict[str, Any], value: object) -> Iterator[str]:
        """Yield why a JSON body does not match its schema."""
        schema = {**content["application/json"]["schema"], "components": self.document["components"]}
        if error := best_match(Draft202012Validator(schema).iter_errors(value)):
            yield f"{error.json_path}: {error.message[-300:]}"

    def differences(self, sample: Sample) -> Iterator[str]:
        """Yield how a sample and its response differ from the document."""
        operation = self.operation(sample)
        query = parse_qs(sample.target.partition("?")[2], keep_blank_values=True)
        listed = {each["name"]: each["required"] for each in operation["parameters"] if each["in"] == "query"}
        if query.keys() - listed.keys() and sample.target not in IGNORED:
            yield "a parameter is not listed"
        if sample.status == 200 and any(required and name not in query for name, required in listed.items()):
            yield "a parameter is not required"
        if isinstance(sample.body, dict | list):
            yield from self.mismatches(operation["requestBody"]["content"], sample.body)
        if sample.status is None:
            return
        response = self.server.response(sample)
        if sample.status == 200 != response.status:
            yield f"status {response.status}: {response.text}"
        content = operation["responses"].get(str(response.status), operation["responses"]["default"]).get("content", {})
        media = response.headers.get("content-type", "").partition(";")[0]
        if not response.body:
            if response.status == 200 and "application/json" in content:
                yield "the body is empty"
        elif media not in content:
            yield f"the body is {media}"
        elif media == "application/json":
            yield from self.mismatches(content, json.loads(response.body))

    def check(self, samples: list[Sample]) -> None:
        """Fail with the differences of all samples."""
        found = [f"{each.method} {each.target}: {text}" for each in samples for text in self.differences(each)]
        self.assertEqual(len(found), 0, "\n".join(found))

    def test_samples(self) -> None:
        """Parameters, bodies and responses match the document, and have no field that it lacks."""
        self.start()
        self.check([each for each in (*SAMPLES, *SINGLE_SERVER_SAMPLES) if each.status != 405])

    def test_secured(self) -> None:
        """
        The routes of secured clusters, whose samples are refused elsewhere, and that of the UI match the document.
        """
        self.start(is_secured=True)
        self.check(SECURED_SAMPLES)

    def test_blocking(self) -> None:
        """Of the reads that return an index, exactly those with the parameter C{index} wait."""
        self.start()
        wrong = []
        for sample in SAMPLES:
            if (sample.method, sample.status) != ("GET", 200) or "index=" in sample.target:
                continue
            if index := self.server.response(sample).headers.get("x-consul-index"):
                start = self.server.cluster.clock.seconds()
                self.server.send(
                    ("GET", f"{sample.target}{'&' if '?' in sample.target else '?'}index={index}&wait=50ms", b"")
                )
                if (self.server.cluster.clock.seconds() - start >= 0.05) != self.operation(sample)["x-blocking"]:
                    wrong.append(sample.target)
        self.assertEqual(wrong, [])


@long_search
class GeneratedClientTests(DiscoveryTestCase):
    """A client that oazapfts generates, with a real agent."""

    def setUp(self) -> None:
        needs("node")
        if not (MODULES / "oazapfts").is_dir():
            raise SkipTest("the npm package oazapfts is not installed: script/npm-packages")
        super().setUp()

    def node(self, *arguments: object) -> list[str]:
        """Run node, and return its output."""
        node = self.run_program("node", *map(str, arguments))
        self.assertEqual(node.wait(), 0, node.output)
        return node.lines

    def test_calls(self) -> None:
        """A program passes TypeScript's strict check, writes a key, registers a service and reads its health."""
        folder = Path(self.mktemp()).resolve()
        folder.mkdir()
        (folder / "node_modules").symlink_to(MODULES)
        (folder / "openapi.json").write_text(json.dumps(make_document()))
        (folder / "main.ts").write_text(Path(__file__).with_name("openapi_client.ts").read_text())
        options = {"strict": True, "skipLibCheck": True, "module": "nodenext", "types": []}
        (folder / "tsconfig.json").write_text(json.dumps({"compilerOptions": options, "files": ["main.ts"]}))
        self.node(MODULES / ".bin" / "oazapfts", "--optimistic", folder / "openapi.json", folder / "api.ts")
        self.node(MODULES / ".bin" / "tsc", "--project", folder)
        lines = self.node(folder / "main.js", f"http://{self.http}")
        self.assertEqual(json.loads(lines[-1]), {"written": True, "port": 8080, "status": "warning"})
        (entry,) = self.api("GET", "/v1/kv/shop/colour")
        self.assertEqual((entry["Value"], entry["Flags"]), ("cmVk", 7))
