"""Programs that use the client with an agent that is a process."""

import os
from unittest import SkipTest

from tests.real.process import ProcessTestCase, until


class AgentTestCase(ProcessTestCase):
    """@ivar address: of the agent."""

    def setUp(self) -> None:
        super().setUp()
        self.address = f"unix://{self.socket_path}"
        self.start_agent()

    def start_agent(self) -> None:
        """Start it, and wait until it accepts requests."""
        self.started()


class RealConsul:
    """Mixed into a test case, this lets it run with a real Consul."""

    def start_agent(self: AgentTestCase) -> None:  # type: ignore[misc]
        """See L{AgentTestCase}."""
        program = os.environ.get("TXCONSUL_TEST_CONSUL")
        if not program:
            raise SkipTest("TXCONSUL_TEST_CONSUL is not set")
        configuration = self.configuration(disable_update_check=True, ports={"grpc_tls": -1})  # else 127.0.0.1:8503
        consul = self.run_program(program, "agent", "-config-file", configuration)
        session = '{"TTL": "10s"}'  # possible once the agent has registered its node
        until(lambda: self.ask("PUT", "/v1/session/create", session).status == 200, lambda: consul.output)
        for probe in self.ask("GET", "/v1/session/list").json():
            self.ask("PUT", f"/v1/session/destroy/{probe['ID']}")
