"""The tables of messages agree with Envoy's own definitions, and the encoder with Google's library."""

from collections.abc import Iterator
from copy import deepcopy
from importlib import import_module
from pkgutil import walk_packages
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.json_format import MessageToDict, ParseDict
from google.protobuf.message_factory import GetMessageClass
from twisted.trial.unittest import SkipTest, SynchronousTestCase

import txconsul.features.envoy.resources
from tests.connect.chains import HTTP, compiled
from tests.features.envoy.resources.reading import content, decode
from tests.features.envoy.resources.rules import HAS_RULES, real_descriptor
from tests.features.envoy.resources.snapshots import configuration, generated, instance, known, reach
from txconsul.connect.proxies.envoy_protobuf import (
    ENUMS,
    INTEGERS,
    MESSAGES,
    URLS,
    WRAPPERS,
    Prebuilt,
    declare,
    encode,
    encode_message,
    prebuilt,
)
from txconsul.connect.proxies.errors import BadSetting

GOOGLES = {*WRAPPERS, "Any", "Duration", "Struct"}


def differences(message: str, real: Any, seen: set[tuple[str, str]]) -> Iterator[str]:
    """Compare a message, and all that it contains, with its real descriptor."""
    if (message, real.full_name) in seen:
        return
    seen.add((message, real.full_name))
    for name, field in MESSAGES[message].items():
        where, actual = f"{message}.{name} ({real.full_name})", real.fields_by_name.get(name)
        if actual is None or actual.number != field.number:
            yield f"{where}: wrong name or number"
            continue
        is_map = actual.message_type is not None and actual.message_type.GetOptions().map_entry
        if (field.is_map, field.is_list) != (is_map, actual.is_repeated and not is_map):
            yield f"{where}: wrong as a list or map"
        if is_map:
            actual = actual.message_type.fields_by_name["value"]
        if field.type in MESSAGES and actual.message_type is not None:
            yield from differences(field.type, actual.message_type, seen)
        elif not is_same_type(field.type, actual):
            yield f"{where}: wrong type"


def is_same_type(kind: str, actual: Any) -> bool:
    """Whether a field has a type that is not a declared message."""
    if kind in ENUMS:
        values = actual.enum_type.values if actual.enum_type else ()
        return ENUMS[kind].items() <= {value.name: value.number for value in values}.items()
    if kind in GOOGLES:
        return actual.message_type is not None and actual.message_type.full_name == f"google.protobuf.{kind}"
    is_scalar = kind in (*INTEGERS, "string", "bytes", "double")
    return is_scalar and actual.type == getattr(FieldDescriptor, f"TYPE_{kind.upper()}")


class RealDefinitionsTests(SynchronousTestCase):
    """With the package C{xds-protos}."""

    def setUp(self) -> None:
        """Load the tables of all features."""
        if not HAS_RULES:
            raise SkipTest("xds-protos is not installed")
        for module in walk_packages(txconsul.features.envoy.resources.__path__, "txconsul.features.envoy.resources."):
            import_module(module.name)

    def test_tables(self) -> None:
        """Names, numbers and types are Envoy's, and every message is reached from one with a full name."""
        seen: set[tuple[str, str]] = set()
        wrong = [line for name, url in URLS.items() for line in differences(name, real_descriptor(url), seen)]
        self.assertEqual(wrong, [])
        self.assertEqual(MESSAGES.keys() - {name for name, _ in seen}, set())

    def test_json(self) -> None:
        """
        For each generated resource, Google's protobuf library reads the same message from our JSON form as from our
        bytes.
        """
        inputs = known(reach(compiled("db", HTTP), instance("10.0.0.1")), config={"protocol": "grpc"})
        resources = configuration(inputs).resources
        for url, messages in generated(inputs).items():
            for name, message in messages.items():
                real = GetMessageClass(real_descriptor(url))
                self.assertEqual(
                    MessageToDict(ParseDict(message, real())),
                    MessageToDict(real.FromString(content(resources[url][name]))),
                )


class EncodeTests(SynchronousTestCase):
    """See L{encode}."""

    def test_struct(self) -> None:
        """Nested JSON values in a C{Struct} field are encoded and decoded unchanged."""
        metadata = {"a": [1.5, True, None, "x"], "b": {"c": {}}}
        self.assertEqual(decode("Node", encode_message("Node", metadata=metadata)), {"metadata": metadata})

    def test_errors(self) -> None:
        """
        Encoding an invalid value raises L{BadSetting}. An unknown field, or a conflicting declaration of a message,
        raises L{TypeError}.
        """
        self.assertRaises(BadSetting, encode_message, "Thresholds", max_connections=-1)
        self.assertRaises(BadSetting, encode_message, "Cluster", type="OTHER")
        self.assertRaises(BadSetting, encode_message, "Cluster", name="\udc80")
        self.assertRaises(TypeError, encode_message, "Cluster", nme="a")
        self.assertRaises(TypeError, declare, "Cluster: 2 name")

    def test_prebuilt(self) -> None:
        """
        The bytes of a prebuilt message are used as they are, also for a type that no table has. A copy can be changed.
        """
        foreign = Prebuilt({"@type": "type.googleapis.com/other"}, b"\x08\x07")
        self.assertEqual(decode("Filter", encode("Filter", {"typed_config": foreign}))["typed_config"]["1"], 7)
        changed = deepcopy({"filters": [prebuilt("Filter", {"name": "a"})]})
        changed["filters"][0]["name"] = "b"
        self.assertEqual(decode("FilterChain", encode("FilterChain", changed)), {"filters": [{"name": "b"}]})
