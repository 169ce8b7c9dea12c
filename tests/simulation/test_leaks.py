"""Simulated replacements of all secrets under faults, and planted errors that the rules must find."""

from twisted.internet.defer import succeed
from twisted.trial.unittest import SynchronousTestCase

from simulation.leaks.world import LeaksWorld
from simulation.seeds import simulate
from tests import SEED_BASE, long_search, planted_error, slow, tries
from txconsul.agent.secure.secured_agent import SecuredAgent
from txconsul.leader.secure.replacement import beginning, phases, writer_tokens
from txconsul.leader.secure.tokens import write_tokens


class LeaksTests(SynchronousTestCase):
    @slow
    def test_world(self):
        """No rule is violated in a world with several faults, and many states are checked."""
        world = LeaksWorld(1, servers=1)
        world.run()
        self.assertGreater(len(world.faults), 1)
        self.assertGreater(world.checked["new_secrets_stay_secret"], 20)

    @long_search
    def test_seeds(self):
        """Worlds with random seeds violate no rule."""
        for seed in range(SEED_BASE, SEED_BASE + tries(6)):
            self.assertIsNone(report := simulate(seed, kind="leaks"), report)


@planted_error
class MistakeTests(SynchronousTestCase):
    def assertFinds(self, rule):
        reports = (simulate(seed, 1, kind="leaks") for seed in range(5))
        self.assertIn(f"({rule})", next(filter(None, reports), ""))

    def test_successorFirst(self):
        """The simulation reports a leader that creates the management token before it ends the others."""
        self.patch(writer_tokens, "write_tokens", lambda writer, new, **_: write_tokens(writer, new))
        self.assertFinds("new_secrets_stay_secret")

    def test_successorLast(self):
        """The simulation reports a leader that ends the old tokens before it creates the new one."""

        async def in_two_entries(writer, new, changed, author):
            await write_tokens(writer, (), changed)
            await write_tokens(writer, new)

        self.patch(writer_tokens, "write_tokens", in_two_entries)
        self.assertFinds("operator_has_a_token")

    def test_secondaryKeepsWriters(self):
        """The simulation reports a secondary that stores the new replication token beside its old writers."""
        self.patch(beginning, "delete_writers", lambda writer, spared="": succeed(False))
        self.assertFinds("new_secrets_stay_secret")

    def test_formerTokensStay(self):
        """The simulation reports a leader that keeps the agents' former tokens."""
        self.patch(phases.SecretReplacement, "_delete_former_tokens", lambda duty, agents: succeed(None))
        self.assertFinds("old_secrets_end")

    def test_serverKeepsTokens(self):
        """The simulation reports a server that does not take its new tokens from its state."""
        copy_state = SecuredAgent.copy_state
        self.patch(SecuredAgent, "copy_state", lambda agent, copy, *tokens: copy_state(agent, copy))
        self.assertFinds("no_agent_is_locked_out")
