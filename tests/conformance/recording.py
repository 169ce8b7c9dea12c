"""The files with Consul's results, which stay outside the repository."""

import json
from pathlib import Path

from tests.conformance.comparison import VOLATILE, common_part
from tests.conformance.scenario import Result, Scenario, ScenarioError


def path_of(folder: Path, scenario: Scenario) -> Path:
    """Return the file of a scenario in a folder of recordings."""
    return (folder / "conformance/scenarios" / scenario.name).with_suffix(".recorded.json")


def read_recording(folder: Path, scenario: Scenario) -> list[Result]:
    """Return a recorded result for each step, or raise L{ScenarioError}."""
    path = path_of(folder, scenario)
    try:
        results = json.loads(path.read_bytes())
    except FileNotFoundError:
        raise ScenarioError(f"{path} is missing: make it with --record") from None
    except ValueError as error:
        raise ScenarioError(f"{path} is not JSON: {error}") from None
    if len(results) != len(scenario.steps):
        raise ScenarioError(f"{path} has {len(results)} steps, not {len(scenario.steps)}: make it again with --record")
    return results


def write_recording(folder: Path, scenario: Scenario, first: list[Result], second: list[Result]) -> None:
    """Store what two runs have in common. Raise L{ScenarioError} if a step has failed, or had two outcomes."""
    results = list(map(common_part, scenario.steps, first, second, strict=False))
    for number, result in enumerate(results):
        if error := first[number].get("error") or second[number].get("error"):
            raise ScenarioError(f"step {number} has failed with Consul: {error}")
        if VOLATILE in (result.get("status"), result.get("exit")):
            raise ScenarioError(f"the status of step {number} differs between two runs of Consul")
    path = path_of(folder, scenario)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(results, indent=1, sort_keys=True) + "\n")
