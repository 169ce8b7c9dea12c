"""The settings for checks, from the configuration."""

import os
from typing import Any

from twisted.internet.task import Clock

from tests.agent.configuring import ConfigurationTestCase
from tests.agent.local_agent import NoNetwork
from tests.net.tls.issued import CA, CLIENT, certificate_pem, key_pem
from txconsul.agent.local.check_settings import check_environment, check_identity, check_limits
from txconsul.agent.local.running_checks import CheckLimits
from txconsul.configuration import AgentConfiguration
from txconsul.net.dialing import TLSOptions
from txconsul.net.tls.certificates import ANONYMOUS, TLSUnusable


class SettingsTests(ConfigurationTestCase):
    """Limits and client certificates."""

    def configured(self, hcl: str) -> AgentConfiguration:
        """Return the configuration of a server with a certificate."""
        directory = self.directory()
        contents = {"ca": certificate_pem(CA[0]), "cert": certificate_pem(CLIENT[0]), "key": key_pem(CLIENT[1])}
        lines = []
        for name, data in contents.items():
            path = os.path.abspath(self.write(f"{name}.pem", data.decode(), directory))
            lines.append(f'{name}_file = "{path}"')
        return self.load(hcl="\n".join((hcl, "tls { internal_rpc {", *lines, "} }")))

    def test_limits(self) -> None:
        """
        Script checks are off by default. C{enable_local_script_checks} allows those from files, and
        C{enable_script_checks} allows all. C{check_output_max_size} replaces the output limit of 4096.
        """
        self.assertEqual(check_limits(self.load()), CheckLimits(4096, False, False))
        self.assertEqual(
            check_limits(self.load(hcl="enable_local_script_checks = true")), CheckLimits(4096, False, True)
        )
        self.assertEqual(check_limits(self.load(hcl="enable_script_checks = true")), CheckLimits(4096, True, True))
        self.assertEqual(check_limits(self.load(hcl="check_output_max_size = 9")).output_size_max, 9)

    def test_stranger(self) -> None:
        """By default, checks do not use the agent's certificate."""
        self.assertEqual(check_identity(self.configured("")), (ANONYMOUS, ""))

    def test_agentsTLS(self) -> None:
        """
        With C{enable_agent_tls_for_checks}, checks use the agent's certificate and CA. They verify the checked host's
        own name, not the agent's C{server_name}.
        """
        configuration = self.configured('enable_agent_tls_for_checks = true\nserver_name = "srv.example"')
        shown, _ = check_identity(configuration)
        self.assertEqual((len(shown.chain), len(shown.trusted)), (1, 1))
        options = TLSOptions(check_environment(configuration, network()).tls)
        self.assertEqual(options.name("web.example"), "web.example")

    def test_unusable(self) -> None:
        """With C{enable_agent_tls_for_checks}, a missing C{ca_file} raises L{TLSUnusable} with the file's name."""
        hcl = 'enable_agent_tls_for_checks = true\ntls { internal_rpc { ca_file = "absent" } }'
        error = self.assertRaises(TLSUnusable, check_identity, self.load(hcl=hcl))
        self.assertEqual(str(error), "ca_file absent: No such file or directory")


def network() -> Any:
    """Return a network without other hosts."""
    return NoNetwork(Clock())
