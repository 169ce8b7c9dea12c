"""Runs the commands that follow a leak in a secured cluster in memory."""

from pathlib import Path

from tests.agent.cluster.connected import Connected
from tests.agent.secure.replacing import ReplacingTestCase
from tests.cli.invoking import invoke
from txconsul.cli.commands.acl import old_tokens
from txconsul.cli.commands.operator.replace_secrets import command, progress


def use_cluster_clock(case, cluster):
    """Let C{operator replace-secrets} and C{acl token replace} wait in a cluster's time, until the end of a test."""
    for module in (command, progress, old_tokens):
        case.patch(module, "sleep", cluster.advance)
    for module in (command, progress):
        case.patch(module, "monotonic", cluster.clock.seconds)


class LeakCommandTestCase(ReplacingTestCase):
    def begin(self, *arguments, **options):
        """Start C{self.cluster}."""
        super().begin(*arguments, **options)
        use_cluster_clock(self, self.cluster)

    def run_command(self, *words, status=0, connection=None):
        """Run a command as the operator, and return its outcome."""
        agent = connection or Connected(self.agent)
        outcome = invoke(*words, agent=agent, environment={"CONSUL_HTTP_TOKEN": self.token})
        self.assertEqual(outcome.status, status, outcome)
        return outcome

    def replace_secrets(self, *flags, status=0, connection=None):
        """Run C{operator replace-secrets}, go on with the token in its file, and return all that it prints."""
        file = Path(self.mktemp())
        words = ("operator", "replace-secrets", "-delete-writers", f"-output={file}", *flags)
        outcome = self.run_command(*words, status=status, connection=connection)
        self.token = file.read_text().strip()
        return outcome.out.decode() + outcome.err
