"""
Run scenarios with the txconsul of PATH, and compare its responses with those of Consul in the folder
TXCONSUL_RECORDINGS. tests/conformance/README.md has more.
"""

import os
import shutil
import sys
from argparse import ArgumentParser, ArgumentTypeError, Namespace
from functools import partial
from pathlib import Path

from tests.conformance.agents import Program
from tests.conformance.conversation import converse
from tests.conformance.recording import read_recording, write_recording
from tests.conformance.scenario import ScenarioError, load_scenario, select
from tests.conformance.verdict import problems, try_all
from tests.vectors import RECORDINGS


def find_program(name: str) -> str:
    """Return the absolute path of a program."""
    if path := shutil.which(name):
        return os.path.abspath(path)
    raise ArgumentTypeError(f"there is no program {name}")


def parse_arguments() -> Namespace:
    """Return the arguments, or exit if they cannot work."""
    parser = ArgumentParser("python -m tests.conformance", description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="such as kv or kv/cas.yaml; by default tests/conformance.list")
    add("--record", type=find_program, metavar="CONSUL", help="first record them with this program")
    add("--program", type=find_program, default="txconsul", help="compare this one instead of txconsul")
    add("--without-caches", action="store_true", help="switch them off; X-Cache and Age may differ")
    add("--keep", type=Path, metavar="FOLDER", help="gets the logs and data of the compared agents")
    add("--results", type=Path, metavar="FILE", help="gets a line for each scenario: passed, retried or failed")
    arguments = parser.parse_args()
    if arguments.record and not os.environ.get("TXCONSUL_RECORDINGS"):
        parser.error("--record needs TXCONSUL_RECORDINGS, the folder to write to")
    if not arguments.record and not (RECORDINGS / "conformance").is_dir():
        parser.error(f"{RECORDINGS} has no recordings: name a folder in TXCONSUL_RECORDINGS, and fill it with --record")
    try:
        arguments.names = select(arguments.names)
    except ScenarioError as error:
        parser.error(str(error))
    return arguments


def record(consul: Program, name: str) -> None:
    """Record a scenario. It runs twice, to find the values that change."""
    scenario = load_scenario(name)
    write_recording(RECORDINGS, scenario, converse(scenario, consul), converse(scenario, consul))


def replay(arguments: Namespace, name: str) -> None:
    """Run a scenario, and raise L{ScenarioError} unless it agrees with its recording."""
    scenario = load_scenario(name)
    recorded = read_recording(RECORDINGS, scenario)
    program = Program(arguments.program, ("-hcl", "cache={max_bytes=0}") if arguments.without_caches else ())
    observed = converse(scenario, program, arguments.keep)
    if lines := list(problems(scenario, recorded, observed, arguments.without_caches)):
        raise ScenarioError("\n".join(lines))


def main() -> bool:
    """Record and compare, and return whether a scenario has failed."""
    arguments = parse_arguments()
    names, outcomes = arguments.names, {}
    if arguments.record:
        outcomes = try_all("record", partial(record, Program(arguments.record)), names)
        names = [name for name, (verdict, _) in outcomes.items() if verdict != "failed"]
    outcomes |= try_all("compare", partial(replay, arguments), names)
    lines = [
        f"{verdict}: {name}" + (error and ": " + "; ".join(error.splitlines())[:2000]) + "\n"
        for name, (verdict, error) in outcomes.items()
    ]
    if arguments.results:
        arguments.results.write_text("".join(lines))
    failed = sum(verdict == "failed" for verdict, _ in outcomes.values())
    sys.stdout.writelines(line for line in lines if not line.startswith("passed"))
    print(f"{len(lines) - failed} of {len(lines)} scenarios agree")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
