"""Declarations of settings, and their documentation."""

import os
import re
from typing import Annotated

from tests import ROOT
from tests.agent.configuring import ConfigurationTestCase, host_info
from tests.generated_pages import settings_tables
from txconsul.agent.unsupported_settings import keys_without_effect
from txconsul.configuration.schema import SETTINGS, keys
from txconsul.configuration.setting_declaration import (
    Section,
    Type,
    computed_field,
    iter_settings,
    section,
    setting,
)
from txconsul.configuration.value_types import BOOL, DURATION, INT, STRING

DOCUMENT = ROOT / "docs" / "configuration.md"


class Door(Section, frozen=True, kw_only=True):
    """A section."""

    open: bool = setting("Let everything in.", "Open", True, flag="open")
    width: float = setting("How wide.", "Width", "2s", dev="1s")
    colour: Annotated[tuple[str, ...], Type(STRING)] = setting("", key="paint.colour")


class House(Section, frozen=True, kw_only=True):
    """Several."""

    front: Door = section("front.", "Front", reload=True)
    back: Door = section("back.", "Back.", defaults={"width": "9s"}, unused=("open",))
    doors: int = computed_field("Doors")


class DeclarationTests(ConfigurationTestCase):
    """The results of a declaration."""

    def test_keys(self) -> None:
        """A setting's key is its field's name, or the declared one, after the section's prefix."""
        found = [(one.key, one.path, one.debug, one.type.kind) for one in iter_settings(House)]
        self.assertEqual(
            found,
            [
                ("front.open", "front.open", "FrontOpen", BOOL),
                ("front.width", "front.width", "FrontWidth", DURATION),
                ("paint.colour", "front.colour", "", STRING),
                ("back.open", "back.open", "Back.Open", BOOL),
                ("back.width", "back.width", "Back.Width", DURATION),
                ("paint.colour", "back.colour", "", STRING),
                ("", "doors", "Doors", INT),
            ],
        )

    def test_sectionsDiffer(self) -> None:
        """Two sections made from one class can have different defaults, help texts and C{reload} marks."""
        found = {one.path: one for one in iter_settings(House)}
        self.assertEqual((found["front.width"].default, found["back.width"].default), ("2s", "9s"))
        self.assertEqual((found["front.open"].help, found["back.open"].help), ("Let everything in.", ""))
        self.assertEqual((found["front.open"].reload, found["back.open"].reload), (True, False))

    def test_valuesAreNeeded(self) -> None:
        """
        Creating a section without a value for each setting raises L{TypeError}, even if the setting declares a default.
        """
        self.assertRaises(TypeError, Door, open=True)

    def test_unique(self) -> None:
        """No two settings have the same key, flag or name in /v1/agent/self."""
        for name in ("flag", "debug", "path"):
            found = [getattr(one, name) for one in SETTINGS.values() if getattr(one, name)]
            self.assertEqual(len(found), len(set(found)), name)
        self.assertEqual([key for key, one in SETTINGS.items() if key != one.key], [])
        self.assertEqual(set(SETTINGS) - set(keys()), set())


class EffectTests(ConfigurationTestCase):
    """Settings with and without an effect."""

    def test_documented(self) -> None:
        """C{docs/configuration.md} ends with the tables that are generated from the current settings."""
        self.assertTrue(DOCUMENT.read_text(encoding="utf-8").endswith(settings_tables()), "run script/generate")

    def test_examplesAreTaken(self) -> None:
        """Each HCL example in C{docs/configuration.md} loads, with the expected bind address."""
        examples = re.findall(r"^```hcl\n(.*?)^```", DOCUMENT.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
        token_file, host = self.write("agent-token", "secret"), host_info()
        host.environment["POD_NAME"] = "pod-1"
        examples = [example.replace("/run/secrets/agent-token", os.path.abspath(token_file)) for example in examples]
        loaded = [self.load("-config-expand", hcl=example, host=host) for example in examples]
        self.assertEqual([one.bind_address for one in loaded], ["0.0.0.0", "0.0.0.0", "10.1.2.3"])

    def test_indentedText(self) -> None:
        """After C{<<-}, the indentation of the last line is removed from every line."""
        loaded = self.load(hcl="node_meta {\n  note = <<-EOF\n    one\n    two\n    EOF\n}\n")
        self.assertEqual(loaded.node_meta["note"], "one\ntwo\n")

    def test_setWithoutEffect(self) -> None:
        """C{keys_without_effect} reports C{license_path}, but not a working, a deprecated or a fixed setting."""
        values = {"data_dir": "x", "license_path": "x", "ca_file": "x", "ae_interval": "5s"}
        self.assertEqual(keys_without_effect(dict.fromkeys(values, "a.hcl"), values), ["license_path"])

    def test_neutral(self) -> None:
        """
        An unsupported setting is not reported as without effect if its value is empty or is what the agent does anyway.
        """
        neutral = {key: one.neutral for key, one in SETTINGS.items() if one.neutral is not None}
        self.assertGreater(len(neutral), 4)
        self.assertEqual(keys_without_effect(dict.fromkeys(neutral, "a.hcl"), neutral), [])
        for key, value in {"disable_update_check": False, "experiments": ["a"]}.items():
            self.assertEqual(keys_without_effect({key: "a.hcl"}, {key: value}), [key])
        nothing = {"experiments": [], "license_path": ""}
        self.assertEqual(keys_without_effect(dict.fromkeys(nothing, "a.hcl"), nothing), [])

    def test_loaded(self) -> None:
        """
        A loaded configuration whose unsupported settings have only harmless values has no keys reported as without
        effect.
        """
        it = self.load(hcl="disable_update_check = true experiments = [] ports { grpc = -1 } limits { rpc_rate = -1 }")
        self.assertEqual(keys_without_effect(it.origins, it.raw), [])
