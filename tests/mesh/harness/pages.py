"""The examples in the pages of docs/mesh, for tests that run them."""

import re
import shlex
from dataclasses import dataclass
from textwrap import dedent
from typing import Any
from unittest import SkipTest

from tests import ROOT
from tests.mesh.harness.agent import new_directory
from txconsul.configuration import load
from txconsul.configuration.definitions.conversion import from_configuration
from txconsul.configuration.flags import AgentFlags
from txconsul.records.catalog.services import ServiceDefinition
from txconsul.records.codec.json import to_json

#: A code block with its language, or a heading with its level.
_PART = re.compile(r"^ *```(\w*)\n(.*?)^ *```$|^(#+) ([^\n]*)$", re.MULTILINE | re.DOTALL)
#: A command, which may be continued with backslashes, and its output.
_COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
_ENTRY = re.compile(r'^(?:kind *=|\{\s*"kind":)', re.MULTILINE | re.IGNORECASE)
_SERVICE = re.compile(r'^(?:services? *[={]|\{\s*"services?":)', re.MULTILINE)


@dataclass
class Examples:
    """@ivar blocks: the language and text of each code block."""

    blocks: list[tuple[str, str]]

    def replace(self, old: str, new: object) -> Examples:
        """The same with another text, such as a port or a path of the test. The old one must be there."""
        assert any(old in text for _, text in self.blocks), f"no example has {old!r}"
        return Examples([(language, text.replace(old, str(new))) for language, text in self.blocks])

    def commands(self) -> list[tuple[list[str], str]]:
        """The words of the commands in C{console} blocks, each with the output that is shown."""
        return [
            (shlex.split(line.replace("\\\n", "")), output)
            for language, text in self.blocks
            if language == "console"
            for line, output in _COMMAND.findall(text)
        ]

    def files(self) -> list[str]:
        """The C{hcl} and C{json} blocks, and what C{cat} shows."""
        shown = [output for words, output in self.commands() if words[0] == "cat"]
        return [text for language, text in self.blocks if language in ("hcl", "json")] + shown

    def entries(self) -> list[str]:
        """The files that are config entries, for L{Cluster.write}. Each has one entry."""
        return [text for text in self.files() if _ENTRY.search(text)]

    def services(self) -> dict[str, dict[str, Any]]:
        """The services that the files define, by ID, for L{Cluster.start_service}."""
        definitions = {}
        for text in filter(_SERVICE.search, self.files()):
            path = new_directory() / ("service.json" if text.startswith("{") else "service.hcl")
            path.write_text(text)
            for service in load(AgentFlags(dev=True, config_files=(str(path),))).services:
                definition = from_configuration(ServiceDefinition, service)
                definitions[definition.id or definition.name] = to_json(ServiceDefinition)(definition)
        return definitions


def examples(page: str, heading: str = "") -> Examples:
    """
    The examples of a page such as C{traffic.md}.

    @param heading: only those of this section, with its subsections.
    """
    if not (ROOT / "docs").is_dir():
        raise SkipTest("there is no documentation beside the tests")
    blocks, level = [], 0
    for language, text, marks, title in _PART.findall((ROOT / "docs" / "mesh" / page).read_text()):
        if marks and title == heading:
            level = len(marks)
        elif marks and len(marks) <= level:
            break
        elif not marks and (level or not heading):
            blocks.append((language, dedent(text)))
    assert blocks, f"{page} has no examples {heading}"
    return Examples(blocks)
