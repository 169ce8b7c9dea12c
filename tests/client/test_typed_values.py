"""The conversion of keys to the configuration of a program."""

import json
import logging
import subprocess
import sys
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum, IntEnum
from pathlib import Path
from typing import Annotated, Any, Literal, NotRequired, TypedDict

import msgspec
import pydantic
from pydantic import AliasPath, BaseModel, ConfigDict, Field, RootModel, SecretStr
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.client.settings_types import Cache, Colour, Database, Login, Model, Settings
from txconsul.client import InvalidValue
from txconsul.client.typed_values import WARNINGS_MAX, ConfigDecoder


class Level(IntEnum):
    OFF = 0
    HIGH = 2


def decode(kind: object, keys: dict[str, str]) -> Any:
    """Convert the keys of the folder C{web/}."""
    return ConfigDecoder("web/", kind).decode({name: text.encode() for name, text in keys.items()})


class DecoderTestCase(SynchronousTestCase):
    """Collects the warnings."""

    def setUp(self) -> None:
        self.warnings: list[str] = []
        handler = logging.Handler()
        handler.emit = lambda record: self.warnings.append(record.getMessage())
        logging.getLogger("txconsul.client").addHandler(handler)
        self.addCleanup(logging.getLogger("txconsul.client").removeHandler, handler)

    def error(self, kind: object, keys: dict[str, str]) -> str:
        """The message for invalid keys, after the name of the configuration."""
        error = self.assertRaises(InvalidValue, decode, kind, keys)
        self.assertEqual((error.__cause__, error.__context__), (None, None))
        return str(error).removeprefix("configuration 'web/': ")


class ValueTests(DecoderTestCase):
    """Each value is tried as a single key, as a field of a dataclass, and as a field of a model."""

    def check(self, kind: Any, expected: object, *values: str | bytes) -> None:
        """All these values become C{expected}."""
        model = pydantic.create_model("One", value=(kind, ...))
        record = dataclass(type("One", (), {"__annotations__": {"value": kind}}))
        for value in values:
            stored = value.encode() if isinstance(value, str) else value
            results = [ConfigDecoder("web/", outer).decode({"value": stored}).value for outer in (model, record)]
            results.append(ConfigDecoder("value", kind).decode(stored))
            self.assertEqual(list(map(repr, results)), [repr(expected)] * 3, value)

    def test_durations(self) -> None:
        """Durations are written as in Consul, in seconds, or by ISO 8601; also inside JSON."""
        self.check(timedelta, timedelta(minutes=90), "1h30m", "1.5h", "5400", "5400.0\n", "PT1H30M", " 5400s\r\n")
        self.check(timedelta | None, timedelta(0), "0", "0s")
        self.check(list[timedelta], [timedelta(seconds=0.25)] * 3, '["250ms", 0.25, "PT0.25S"]')
        self.check(tuple[int, timedelta], (1, timedelta(seconds=1)), '[1, "1s"]')

    def test_enums(self) -> None:
        """A member is given by its value or its name. A value goes before a name."""
        self.check(Colour, Colour.RED, "r", "RED", "red\n", '"r"')
        self.check(Level, Level.OFF, "0", "off")
        self.check(list[Level], [Level.HIGH, Level.HIGH], '[2, "HIGH"]')
        crossed = Enum("crossed", {"a": "b", "b": "a"})
        self.check(crossed, crossed.b, "a")
        self.check(Literal[1, 2], 2, "2")

    def test_asPeopleSaveThem(self) -> None:
        """Byte order marks, line endings and the case of booleans do not matter."""
        self.check(int, 8, "\ufeff8\r\n", " 8 ", "8\r\n".encode("utf-16"))
        self.check(bool, True, "True", "TRUE\r\n", "yes", "On", "1")
        self.check(bool | None, False, "False", "no", "OFF", "0")
        self.check(str, " a b", "\ufeff a b\r\n", " a b\n")
        self.check(Path, Path("/var/a b"), "/var/a b\n")
        self.check(list[Path], [Path("a")], '\ufeff[\r\n"a"]\r\n')
        self.check(int | None, None, "", "null\n")

    def test_textIsKept(self) -> None:
        """
        A value for a text field is not parsed as JSON, and keeps its line ends if it has several lines. A value in a
        plain C{dict[str, str]} keeps even a single final line end.
        """
        for text in ("a\nb\n", '"a"', "null", "8", ""):
            self.check(str | None, text, text)
        self.assertEqual(decode(dict[str, str], {"a/b": "1\n", "a/": ""}), {"a/b": "1\n"})
        self.assertEqual(ConfigDecoder("a", SecretStr).decode(b'"a" \n').get_secret_value(), '"a" ')

    def test_missingKey(self) -> None:
        """A single key that does not exist is None, if the type permits that."""
        self.assertIsNone(ConfigDecoder("a", Login | None).decode(None))
        self.assertRaises(InvalidValue, ConfigDecoder("a", int).decode, None)


class DataclassTests(DecoderTestCase):
    """Folders of keys."""

    kind: Any = Settings

    def test_nested(self) -> None:
        """
        Keys in subfolders fill nested dataclasses, Structs, models and dictionaries. Empty keys that only stand for
        folders are ignored without a warning.
        """
        keys = {"database/host": "a", "database/timeout": "1s", "cache/max-age": "1m", "login/user-name": "me"}
        keys |= {"replicas/eu/host": "b", "replicas/us/1": '{"host": "c"}', "extra/a/b": "1"}
        settings = decode(self.kind, keys | {"": "", "database/": "", "cache": "", "hosts/": ""})
        self.assertEqual(settings.database, Database("a", timeout=timedelta(seconds=1)))
        self.assertEqual(settings.replicas, {"eu": Database("b"), "us/1": Database("c")})
        self.assertEqual(
            (settings.cache, settings.login.user, settings.extra),
            (Cache(timedelta(minutes=1)), "me", {"a": {"b": "1"}}),
        )
        self.assertEqual(decode(self.kind, {"database": "", "replicas": "\n", "login/": ""}), self.kind())
        self.assertEqual(self.warnings, [])

    def test_jsonAndKeys(self) -> None:
        """Keys below a JSON object replace its fields."""
        keys = {"database": '{"host": "a", "port": 1}', "database/port": "2"}
        keys |= {"replicas": '{"eu": {"host": "b"}}', "replicas/eu/port": "3"}
        settings = decode(self.kind, keys)
        self.assertEqual((settings.database, settings.replicas), (Database("a", 2), {"eu": Database("b", 3)}))

    def test_unknownKeys(self) -> None:
        """A key that matches no field is ignored, and is logged only once, with the name of the most similar field."""
        decoder = ConfigDecoder("web/", self.kind)
        keys = {"wrokers": b"8", "hosts": b'["a"]', "hosts/0": b"b", "database/host": b"a", "database/PROT": b"1"}
        for _ in range(2):
            self.assertEqual(decoder.decode(keys), self.kind(hosts=["a"], database=Database("a")))
        self.assertEqual(
            sorted(self.warnings),
            [
                f"configuration 'web/': key 'web/{key}' matches no field; the nearest is '{nearest}'"
                for key, nearest in [("database/PROT", "port"), ("hosts/0", "hosts"), ("wrokers", "workers")]
            ],
        )

    def test_manyUnknownKeys(self) -> None:
        """After C{WARNINGS_MAX} warnings about unknown keys, one last warning gives the number of the others."""
        decode(self.kind, {f"other/{number}": "" for number in range(WARNINGS_MAX + 5)})
        self.assertEqual(self.warnings[WARNINGS_MAX:], ["configuration 'web/': 5 more keys match no field"])

    def test_errors(self) -> None:
        """An error names the key, and never has the value, even if the program's validator quotes it."""
        for keys, start in [
            ({"workers": "s3cret"}, "key 'web/workers': "),
            ({"colour": "s3cret"}, "key 'web/colour': "),
            ({"hosts": "s3cret"}, "key 'web/hosts': "),
            ({"hosts": '["s3cret", {}]'}, "key 'web/hosts' at 1: "),
            ({"database/port": "1"}, "key 'web/database/host': it does not exist"),
            ({"database": '{"port": 1}'}, "key 'web/database' at host: it does not exist"),
            ({"database/host": "bad-s3cret\\"}, "key 'web/database': "),
            ({"database": '{"host": "bad-s3cret"}'}, "key 'web/database': "),
            ({"database/host": "bug-s3cret"}, "key 'web/"),
            ({"replicas/eu/host": "a", "replicas/eu/port": "s3cret"}, "key 'web/replicas/eu/port': "),
            ({"replicas": '{"s3cret": 1}'}, "key 'web/replicas'"),
            ({"cache/max-age": "s3cret"}, "key 'web/cache/max-age': Expected a duration such as 30s"),
            ({"cache/other": "s3cret"}, "key 'web/cache': Object contains unknown field `other`"),
            ({"login/password": "s3cret-1"}, "key 'web/login/user-name': it does not exist"),
            ({"login/user-name": "a", "login/password": "s3cret"}, "key 'web/login/password': Value error, *** is too"),
            ({"login/user-name": "a", "login/tries": "0"}, "key 'web/login/tries': Input should be greater than 0"),
        ]:
            message = self.error(self.kind, keys)
            self.assertEqual(message[: len(start)], start, message)
            self.assertNotIn("s3cret", message)

    @slow
    def test_anyKey(self) -> None:
        """
        Decoding odd key names and values gives either the settings or L{InvalidValue}, and never another exception.
        """
        names = [*Settings.__annotations__, "database/timeout", "cache/max-age", "replicas/a", "", "a" * 10_000]
        values = [b"", b"\xff\xfe\0", b"\0", b"nan", b"1e999", b"9" * 5000, b"[" * 5000, b"{}", b'"\\ud800"', b"[[]]"]
        values += [b'{"host": "\\ud800", "timeout": 1e999, "\\ud800": 1}', b'{"timeout": "\\ud800"}', b"P9999999999D"]
        outcomes = set()
        for name in names:
            keys = [{name: value} for value in values]
            keys += [{name: b"1", name + rest: b"1"} for rest in ("/0", "//a", "/a" * 2000)]
            for stored in keys:
                try:
                    outcomes.add(type(ConfigDecoder("web/", self.kind).decode(stored)))
                except InvalidValue:
                    outcomes.add(InvalidValue)
        self.assertEqual(outcomes, {self.kind, InvalidValue})


class ModelTests(DataclassTests):
    """The same with a pydantic model, and what only those have."""

    kind = Model

    def test_aliases(self) -> None:
        """Keys have the names that pydantic accepts."""

        class Aliased(BaseModel):
            model_config = ConfigDict(alias_generator=str.upper, populate_by_name=True, extra="allow")
            wait: timedelta
            host: str = Field("", validation_alias=AliasPath("db", "host"))

        self.assertEqual(ConfigDecoder("web/", Aliased).field_names[0], "WAIT")
        for name in ("WAIT", "wait"):
            settings = decode(Aliased, {name: "1m", "db/host": "a", "more": "b"})
            self.assertEqual((settings.wait.seconds, settings.host, settings.more), (60, "a", "b"))
        self.assertEqual(self.warnings, [])

    def test_formatOfItsOwn(self) -> None:
        """A validator gets the text that is not JSON."""
        kind = Annotated[list[int], pydantic.BeforeValidator(lambda text: text.split(","))]
        model = pydantic.create_model("Ports", ports=(kind, ...), raw=(pydantic.Json[list[int]], ...))
        self.assertEqual(dict(decode(model, {"ports": "1\n", "raw": "[2]"})), {"ports": [1], "raw": [2]})

    def test_localAnnotation(self) -> None:
        """A key for a dataclass whose annotations cannot be resolved is invalid, and no other error."""
        Number = int

        @dataclass
        class Inner:
            size: "Number" = 1  # noqa: UP037

        class Outer(BaseModel):
            inner: Inner | None = None

        self.assertIn("name 'Number' is not defined", self.error(Outer, {"inner/size": "2"}))

    def test_otherClasses(self) -> None:
        """Root models and pydantic's dataclasses are validated by pydantic."""
        self.assertEqual(decode(RootModel[dict[str, timedelta]], {"a": "1m"}).root, {"a": timedelta(minutes=1)})

        @pydantic.dataclasses.dataclass
        class Limits:
            size: int = Field(1, gt=0)

        self.assertEqual(decode(dict[str, Limits], {"a/size": "2", "b": "{}"}), {"a": Limits(2), "b": Limits(1)})
        self.assertIn("'web/a/size'", self.error(dict[str, Limits], {"a/size": "0"}))


class File(msgspec.Struct, tag=True):
    target: Path


class Port(msgspec.Struct, tag=True):
    target: int


class Options(TypedDict):
    wait: NotRequired[timedelta]


@dataclass
class Box[T]:
    content: T


class TypeTests(DecoderTestCase):
    """Less common types, and wrong ones."""

    def test_taggedUnion(self) -> None:
        """
        In a union of Structs, the key C{type} selects the Struct. The error for an unknown tag does not show the tag.
        """
        self.assertEqual(decode(File | Port, {"type": "Port", "target": "1"}), Port(1))
        self.assertEqual(decode(File | Port, {"type": "File", "target": "1"}), File(Path("1")))
        self.assertNotIn("s3cret", self.error(File | Port, {"type": "s3cret"}))

    def test_otherRecords(self) -> None:
        """A C{TypedDict} and a generic dataclass have fields, too."""
        self.assertEqual(decode(Options, {"wait": "1s"}), {"wait": timedelta(seconds=1)})
        self.assertEqual(decode(Box[list[int]], {"content": json.dumps([1])}), Box([1]))
        self.assertEqual(decode(Box[str], {"content": '"a"'}), Box('"a"'))

    def test_wrongKind(self) -> None:
        """
        A type that cannot describe a folder of keys raises a L{TypeError} about C{kind} when the decoder is created.
        """
        for kind in (Settings(), "Settings", int, list[str], Database | Settings):
            self.assertRegex(str(self.assertRaises(TypeError, ConfigDecoder, "web/", kind)), "^kind ")

    def test_withoutPydantic(self) -> None:
        """Decoding settings of a plain type does not import pydantic."""
        code = (
            "import sys; from txconsul.client.typed_values import ConfigDecoder;"
            "print(ConfigDecoder('a/', dict[str, int]).decode({'b': b'1'}), 'pydantic' in sys.modules)"
        )
        self.assertEqual(subprocess.check_output([sys.executable, "-c", code], text=True), "{'b': 1} False\n")


class Boxed[T](msgspec.Struct):
    value: T


class InnerClassTests(SynchronousTestCase):
    """Classes within the type of a configuration."""

    def test_genericStruct(self) -> None:
        """The keys of a subfolder fill a generic Struct, converted to its type argument."""
        outer = msgspec.defstruct("Outer", [("size", Boxed[int])])
        self.assertEqual(decode(outer, {"size/value": "3"}).size, Boxed(3))

    def test_ownSchema(self) -> None:
        """A dataclass that pydantic makes from a text has no keys below it."""

        @dataclass
        class Size:
            number: int

            @classmethod
            def __get_pydantic_core_schema__(cls, *_: object) -> Any:
                return pydantic.TypeAdapter(Annotated[int, pydantic.AfterValidator(lambda n: cls(n))]).core_schema

        self.assertEqual(decode(pydantic.create_model("Outer", size=(Size, ...)), {"size": "3"}).size, Size(3))

    def test_manyPaths(self) -> None:
        """
        For a type with thousands of nested fields, C{field_names} lists the outer ones and stays below 2,000 names.
        """
        kind: Any = int
        for _ in range(12):
            kind = msgspec.defstruct("Rule", [("left", kind), ("right", kind)])
        names = ConfigDecoder("web/", kind).field_names
        self.assertIn("right/right/right", names)
        self.assertLess(len(names), 2000)
