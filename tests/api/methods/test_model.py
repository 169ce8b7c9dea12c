"""
Every read and every blocking query is compared with the model, after any commands.

Each query is sent after each command, and a blocking one is always pending. It must be answered in the turn of the
command that changed its answer, and by no unrelated change, with the result of a new read. Its index never decreases.
"""

from typing import Any

from hypothesis import example, given, settings
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, tries
from tests.api.methods.model_comparison import (
    hold,
)
from tests.state.sequences import (
    COMMANDS,
)

#: By hand, ten thousand are worth their minutes after a change.
EXAMPLES = tries(6)
#: This wakes a query for the start of a node's ID: the other node might have made it ambiguous.
_OTHER_NODE_LEAVES = [
    *(("register", node, "10.0.0.1", None, ()) for node in ("n1", "n3")),
    ("deregister", "n1", "", ""),
]


class ModelTests(SynchronousTestCase):
    """The door against the model."""

    @slow
    def test_agreement(self) -> None:
        """Results, answers, indexes and wake-ups are the model's; a refused command or transaction changes nothing."""

        @settings(max_examples=EXAMPLES)
        @example(_OTHER_NODE_LEAVES)
        @given(COMMANDS)
        def agree(commands: list[tuple[Any, ...]]) -> None:
            hold(self, commands)

        agree()
