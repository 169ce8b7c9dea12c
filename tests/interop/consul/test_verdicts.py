"""Consul's column of the table in L{tests.agent.checks.verdicts}. It needs C{TXCONSUL_TEST_CONSUL}."""

import json
from typing import Any

from tests.agent.checks.peers import PeerCase
from tests.agent.checks.verdicts import NO_RESULT, ROWS, start_servers
from tests.interop.consul_server import ConsulServerTestCase
from tests.waiting import eventually


class ConsulVerdictTests(ConsulServerTestCase, PeerCase):
    """A real Consul checks the servers of the table."""

    async def test_table(self) -> None:
        """Consul gives each health check in C{ROWS} the status that the row records for Consul."""
        process = await self.start_real(bootstrap=True, checks=await start_servers(self))
        checks: dict[str, Any] = {}

        async def have_results() -> bool:
            checks.update(json.loads(await self.http("GET", "/v1/agent/checks")))
            return all(checks[f"{row.kind}: {row.name}"]["Output"] for row in ROWS if row.consul != NO_RESULT)

        await eventually(have_results)
        process.kill()
        await self.settled()
        found = [(row, checks[f"{row.kind}: {row.name}"]) for row in ROWS]
        wrong = [one for row, one in found if (one["Status"] if one["Output"] else NO_RESULT) != row.consul]
        self.assertEqual(wrong, [])
