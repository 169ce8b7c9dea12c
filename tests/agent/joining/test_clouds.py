"""The clouds' providers. The tests that use their libraries are in L{tests.interop.clouds}."""

import sys
from typing import Any
from unittest.mock import patch

from twisted.internet import reactor
from twisted.trial.unittest import TestCase
from zope.interface import implementer
from zope.interface.verify import verifyObject

from tests.agent.local_agent import NoNetwork, NoPrograms
from txconsul.agent.joining.discovery import Discovery, redact_entry
from txconsul.agent.joining.provider_plugins import find_provider
from txconsul.interfaces import IAddressProvider
from txconsul.system.process.plugin_loading import ADDRESS_PROVIDERS


class InstalledTests(TestCase):
    """What can be seen without the libraries."""

    def test_plugins(self) -> None:
        """The C{aws} and C{k8s} address providers are found by name and provide L{IAddressProvider}."""
        for name in ("aws", "k8s"):
            self.assertIn(name, ADDRESS_PROVIDERS.names())
            verifyObject(IAddressProvider, find_provider(name))

    async def test_missingLibrary(self) -> None:
        """
        If a cloud provider's library is not installed, the lookup fails with an error that gives the C{pip install}
        command.
        """
        network: Any = NoNetwork(reactor)
        find = Discovery(network, NoPrograms().start).find
        for entry, library in (("provider=aws tag_key=x", "botocore"), ("provider=k8s", "kubernetes")):
            hidden = {name: None for name in sys.modules if name.partition(".")[0] == library}
            with patch.dict(sys.modules, {**hidden, library: None}):
                error = await self.assertFailure(find(entry), Exception)
            self.assertIn(f"the library {library} is missing: pip install {library}", str(error))

    async def test_errorOfPlugin(self) -> None:
        """If a provider's error quotes its settings, the value of C{api_token} is replaced by C{[hidden]}."""

        @implementer(IAddressProvider)
        class Quoting:
            name = "quoting"

            def addresses(self, settings: Any, network: Any) -> None:
                raise ValueError(" ".join(settings.values()))

        network: Any = NoNetwork(reactor)
        find = Discovery(network, NoPrograms().start, (Quoting(),)).find
        error = await self.assertFailure(find("provider=quoting tag_key=role api_token=one"), Exception)
        self.assertEqual(str(error), "discover-quoting: role [hidden]")

    def test_secrets(self) -> None:
        """L{redact_entry} hides the secret access key and the session token of an AWS entry."""
        shown = redact_entry("provider=aws secret_access_key=one session_token=two")
        self.assertEqual(shown, "provider=aws secret_access_key=hidden session_token=hidden")
