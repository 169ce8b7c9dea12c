"""The files of scenarios, and the lists that say which of them must agree."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from tests import ROOT

FOLDER = Path(__file__).with_name("scenarios")
Step = dict[str, Any]
#: What a step has observed, as JSON.
Result = dict[str, Any]


class ScenarioError(Exception):
    """A scenario cannot be found, run or compared."""


@dataclass(frozen=True)
class Scenario:
    """The settings of some agents, and the steps to take with them. The name is like C{kv/cas.yaml}."""

    name: str
    agents: dict[str, dict[str, Any]]
    steps: list[Step]


def load_scenario(name: str) -> Scenario:
    """Read the file of a scenario."""
    content = yaml.load((FOLDER / name).read_bytes(), getattr(yaml, "CSafeLoader", yaml.SafeLoader))
    agents = content.get("agents") or {"s1": content.get("config")}
    # YAML 1.1 reads the key `on` as a boolean.
    steps = [{"on" if key is True else key: value for key, value in step.items()} for step in content["steps"]]
    return Scenario(name, {agent: settings or {} for agent, settings in agents.items()}, steps)


def select(words: list[str]) -> list[str]:
    """Return the named scenarios, and the listed ones of the named areas. Without a word, return all listed ones."""
    listed = re.findall(r"^[^#\s]\S*", (ROOT / "tests/conformance.list").read_text(), re.M)
    existing = {path.relative_to(FOLDER).as_posix() for path in FOLDER.glob("*/*.yaml")}
    names = []
    for word in words:
        found = [word] if word in existing else [name for name in listed if name.startswith(word.rstrip("/") + "/")]
        if not found:
            raise ScenarioError(f"{word} is neither an area such as kv, nor a scenario such as kv/cas.yaml")
        names += found
    return list(dict.fromkeys(names or listed))


def excepted_steps(name: str) -> set[int]:
    """Return the numbers of the steps of a scenario that need not agree."""
    text = (ROOT / "tests/conformance.exceptions").read_text()
    found = re.findall(rf"^{re.escape(name)} steps? ([\d, and]+):", text, re.M)
    return {int(number) for numbers in found for number in re.findall(r"\d+", numbers)}


def fill(value: dict[str, Any], variables: Mapping[str, object]) -> dict[str, Any]:
    """Return a copy of a step or of settings with the values of its variables. An unknown one stays as it is."""

    def text_of(match: re.Match[str]) -> str:
        return json.dumps(str(variables[match[1]]))[1:-1] if match[1] in variables else match[0]

    return json.loads(re.sub(r"\$\{([^}]+)\}", text_of, json.dumps(value)))
