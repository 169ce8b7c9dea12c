"""Each planted mistake is found by the comparison with the model."""

from typing import Any

from hypothesis import HealthCheck, Phase, given, settings
from twisted.trial.unittest import FailTest, SynchronousTestCase

from simulation.reads import read_check
from tests import planted_error, slow, tries
from tests.api.methods.mistakes import MISTAKES
from tests.api.methods.model_comparison import hold
from tests.state.sequences import COMMANDS

#: The most sequences that are tried for one mistake. How many it needs changes with the release of Hypothesis.
SEQUENCES = 2000


class MistakeTests(SynchronousTestCase):
    """The model detects errors in the implementation."""

    def setUp(self) -> None:
        self.patch(read_check, "ROWS_MAX", -1)  # the check of watch keys would find some of them before the model

    @slow
    def test_none(self) -> None:
        """The random comparison finds no difference from the model when no mistake is planted."""
        self.assertIsNone(self.search(tries(40)))

    def find(self, name: str) -> int | None:
        """@return: how many sequences it took to find a mistake; None if it was not found."""
        with MISTAKES[name][0]():
            return self.search()

    def search(self, sequences: int = SEQUENCES) -> int | None:
        """@return: how many sequences it took until door and model differed."""
        tried = []

        @settings(
            max_examples=sequences,
            derandomize=True,
            database=None,
            phases=[Phase.generate],
            suppress_health_check=list(HealthCheck),
        )
        @given(COMMANDS)
        def compare(commands: list[tuple[Any, ...]]) -> None:
            tried.append(commands)
            hold(self, commands)

        try:
            compare()
        except FailTest, LookupError:
            return len(tried)
        return None


def _add(name: str, text: str) -> None:
    def test(self: MistakeTests) -> None:
        self.assertIsNotNone(self.find(name), f"{name} was not found by {SEQUENCES} sequences")

    test.__doc__ = f"Found: {text}."
    words = name.split("_")
    setattr(MistakeTests, "test_" + words[0] + "".join(word.title() for word in words[1:]), planted_error(test))


for _name, (_, _text) in MISTAKES.items():
    _add(_name, _text)
