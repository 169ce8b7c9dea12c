"""
Every field of every config entry takes effect, is refused, or is named in the log.

A cluster in memory runs a proxy of each kind. Each field of the examples in
L{tests.features.envoy.resources.example_entries} is removed or given another value. It passes if that changes Envoy's
resources or one of the other results, if the log names it, or if it is refused as a feature of Consul Enterprise. A
refusal for another reason proves nothing: a field can be validated and still be ignored. The tests of each feature show
that the effect is the right one.
"""

import json
import re
from collections.abc import Iterable, Iterator
from copy import deepcopy
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from msgspec.structs import replace

from tests import slow
from tests.agent.cluster.memory_mesh import MeshTestCase
from tests.features.envoy.resources.example_entries import BASE, EXAMPLES, EXCEPTIONS, SERVICES, VALUES, Entry
from tests.features.envoy.resources.record_fields import Field, fields_of, object_at, places
from tests.features.envoy.resources.snapshots import current_resources
from txconsul.features.envoy.resources.builders import filters, inbound
from txconsul.features.envoy.resources.output import ProxyResources
from txconsul.features.envoy.xds_stream import PENDING_SECONDS, XDSStream
from txconsul.records.base import DURATION_INPUT, DURATION_TEXT
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.config_entry.rate_limits import LIMIT_KINDS

#: The kinds that nobody may write, with the errors.
REFUSED_KINDS = {"bound-api-gateway": "only writeable by controller", "sameness-group": "enterprise"}


class Outcome(NamedTuple):
    """What follows from an entry. C{missing}: the log's lines about settings that are left out."""

    refusal: str = ""
    results: object = None
    missing: frozenset[str] = frozenset()


def other_values(field: Field, present: Any) -> list[object]:
    """Return the values to try; None removes the field."""
    key = max((key for key in VALUES if f".{field.path}".endswith(f".{key}")), key=len, default=None)
    container = field.steps[-1][1]
    value: object
    if key is not None:
        value = VALUES[key]
    elif container is dict:
        value = {"x-other": "other"}
    elif DURATION_TEXT in field.types or DURATION_INPUT in field.types:
        value = "7s"
    elif bool in field.types:
        value = True
    elif int in field.types or float in field.types:
        value = [507] if container else (present if isinstance(present, int) else 0) + 7
    elif str in field.types:
        value = ["other"] if container else f"{present or ''}other"
    else:
        value = {}
    return [one for one in (value, None) if one != present]


def variants(example: Entry, field: Field) -> Iterator[tuple[Entry, Entry]]:
    """Yield pairs of entries that differ only in a field."""
    name, everywhere = field.steps[-1][0], places(example, field.steps)
    for place in everywhere:
        before = json.loads(json.dumps(example))  # deepcopy would keep shared parts shared
        for value in other_values(field, object_at(before, place).get(name)):
            after = deepcopy(before)
            for where, one in zip(everywhere, value, strict=True) if isinstance(value, tuple) else [(place, value)]:
                object_at(after, where)[name] = one
            yield before, after


def is_named(name: str, lines: Iterable[str]) -> bool:
    """Whether a line of the log has the name of a field, in any spelling."""
    return any(re.search(rf"\b{name}\b", line.replace("_", ""), re.IGNORECASE) for line in lines)


@slow
class EntryFieldTests(MeshTestCase):
    """One test for each kind of entry."""

    def setUp(self) -> None:
        """Write the entries and register the services that the examples refer to."""
        self.start()
        self.configurations: dict[XDSStream, ProxyResources] = {}
        self.outcomes: dict[str, Outcome] = {}
        log_problems = XDSStream._log_problems

        def record(stream: XDSStream, configuration: ProxyResources) -> None:
            self.configurations[stream] = configuration
            log_problems(stream, configuration)

        self.patch(XDSStream, "_log_problems", record)
        for entry in BASE:
            self.ask("PUT", "config", entry)
        for service in SERVICES:
            self.ask("PUT", "agent/service/register", service)

    def put(self, entry: Entry) -> str:
        """Write an entry, and return the error."""
        response = self.cluster["server1"].ask("PUT", "/v1/config", entry)
        return "" if response.status == 200 else response.text

    def observe(self) -> Outcome:
        """Return the present results."""
        self.cluster.advance(PENDING_SECONDS + 1)
        permissive = {"Kind": "service-defaults", "Name": "unused", "MutualTLSMode": "permissive"}
        refusal = self.put(permissive)
        if not refusal:
            self.ask("DELETE", "config/service-defaults/unused")
        configurations = self.configurations.values()
        results = [*map(current_resources, configurations)], self.ask("GET", "exported-services").text, refusal
        self.assertEqual([one.faults for one in configurations if one.faults], [])
        return Outcome(
            results=results, missing=frozenset(line for one in configurations for line in one.missing + one.problems)
        )

    def outcome(self, entry: Entry) -> Outcome:
        """Write an entry, unless it was tried before."""
        key = json.dumps(entry, sort_keys=True)
        if key not in self.outcomes:
            self.log.clear()
            refusal = self.put(entry)
            warnings = {line for line in self.log if line.startswith("Fields of a config entry have no effect")}
            outcome = Outcome(refusal) if refusal else self.observe()
            self.outcomes[key] = outcome._replace(missing=outcome.missing | warnings)
        return self.outcomes[key]

    def is_noticed(self, field: Field, before: Entry, after: Entry, usual: Outcome) -> bool:
        """Whether a user can tell what the change of a field does. C{usual}: without the example."""
        changed = self.outcome(after)
        if changed.refusal:
            return "enterprise" in changed.refusal.lower() and "enterprise" not in self.outcome(before).refusal.lower()
        unchanged = self.outcome(before)
        *parents, name = (name for name, _ in field.steps)
        if unchanged.refusal:
            return False
        return (
            changed.results != unchanged.results
            or is_named(name, changed.missing - unchanged.missing)
            or any(is_named(parent, unchanged.missing - usual.missing) for parent in parents)
        )

    def ignored_fields(self, kind: str, only: str = "*") -> set[str]:
        """Return the paths of the fields whose changes nobody would notice."""
        proxies, examples = EXAMPLES[kind]
        for id in proxies:
            self.connect(id)
        self.assertEqual(len(self.configurations), len(proxies))
        usual = self.observe()
        left = [field for field in fields_of(KINDS[kind]) if fnmatchcase(field.path, only)]
        for example in ({"Kind": kind, **example} for example in examples):
            self.assertEqual(self.outcome(example).refusal, "", example)
            left = [
                field
                for field in left
                if not any(self.is_noticed(field, *pair, usual) for pair in variants(example, field))
            ]
            name = example.get("Name", kind)
            if base := next((one for one in BASE if (one["Kind"], one.get("Name", kind)) == (kind, name)), None):
                self.ask("PUT", "config", base)
            else:
                self.ask("DELETE", f"config/{kind}/{name}")
            self.assertEqual(self.observe(), usual, "the results depend on more than the entries")
        return {field.path for field in left}

    def check(self, kind: str) -> None:
        """Only the listed fields go unnoticed, and all of them do."""
        if kind in REFUSED_KINDS:
            self.assertIn(REFUSED_KINDS[kind], self.put({"Kind": kind, "Name": "other"}))
        else:
            self.assertEqual(sorted(self.ignored_fields(kind)), sorted(["Meta", *EXCEPTIONS.get(kind, ())]))

    def test_findsIgnoredField(self) -> None:
        """The search finds a field that is valid, stored and passed on, but lost in the last step."""
        convert = filters.normalization_fields
        for module in (filters, inbound):
            self.patch(module, "normalization_fields", lambda rules: convert(replace(rules, merge_slashes=False)))
        ignored = self.ignored_fields("mesh", "HTTP.*")
        self.assertEqual(ignored, {"HTTP.Incoming.RequestNormalization.MergeSlashes"})

    def test_tablesAreCurrent(self) -> None:
        """The tests' tables of examples, exceptions, refused kinds and values name only kinds and fields that exist."""
        self.assertLessEqual({*EXAMPLES, *EXCEPTIONS, *REFUSED_KINDS}, {*KINDS})
        paths = [f".{field.path}" for record in KINDS.values() for field in fields_of(record)]
        self.assertEqual([key for key in VALUES if not any(path.endswith(f".{key}") for path in paths)], [])


for _kind in KINDS.keys() - LIMIT_KINDS:  # those are not for proxies
    setattr(EntryFieldTests, f"test_{_kind.replace('-', '_')}", lambda self, kind=_kind: self.check(kind))
