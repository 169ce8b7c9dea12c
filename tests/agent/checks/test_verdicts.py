"""Our column of the table in L{tests.agent.checks.verdicts}."""

from twisted.internet.defer import gatherResults

from tests import slow
from tests.agent.checks.peers import PeerCase
from tests.agent.checks.verdicts import ROWS, start_servers
from tests.agent.local_agent import NoPrograms
from txconsul.agent.checks.check_types import CheckEnvironment, make_check
from txconsul.configuration.definitions.conversion import from_configuration
from txconsul.net.dialing import OutgoingTLS
from txconsul.records.agent import CheckDefinition


class VerdictTests(PeerCase):
    """Each type of check runs against real servers."""

    @slow
    async def test_table(self) -> None:
        """
        Each check in the table C{ROWS}, run against a real server, has the status that the table gives for txconsul.
        """
        environment = CheckEnvironment(self.network, OutgoingTLS(), NoPrograms().start, {})
        definitions = [from_configuration(CheckDefinition, check) for check in await start_servers(self)]
        results = await gatherResults([make_check(one, environment, 100).run() for one in definitions])
        await self.settled()
        wrong = [
            (row.kind, row.name, result) for row, result in zip(ROWS, results, strict=True) if result.status != row.ours
        ]
        self.assertEqual(wrong, [])
