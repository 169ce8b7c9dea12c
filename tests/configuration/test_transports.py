"""The setting C{transports} and its flag, from parsing to the validation of the plugins."""

import os
from collections.abc import Callable
from typing import Any

from twisted.internet.task import Clock
from zope.interface import implementer

from tests.agent.configuring import ConfigurationTestCase
from txconsul.assembly.startup_validation import validate_configuration
from txconsul.configuration import AgentConfiguration, ConfigurationError, agent_flags
from txconsul.interfaces import ITransportProvider
from txconsul.language.go.flags import FlagError


class SettingTests(ConfigurationTestCase):
    """The form of the setting."""

    def test_flagOverridesItsLink(self) -> None:
        """The last flag for a link replaces the files' value with its options; other links keep theirs."""
        file = self.write("a.json", '{"transports": {"lan": "a x=1", "wan": "b url=http://h/?a=b#c"}}')
        loaded = self.load("-config-file", file, "-transport", "lan=c", "--transport=lan=d y='1 2' z=").transports
        self.assertEqual(loaded.choice("lan"), ("d", {"y": "1 2", "z": ""}))
        self.assertEqual(loaded.choice("wan"), ("b", {"url": "http://h/?a=b#c"}))
        self.assertEqual(loaded.choice("rpc"), ("direct", {}))

    def test_invalid(self) -> None:
        """Errors name the link, the cause, the place and the installed transports, but no secret."""
        for text, cause in (
            ("", "must begin with the name"),
            ("url=http://me:s3cret@h", "must begin with the name"),
            ("a fast", "option 'fast' is not of the form"),
            ("a =1", "option 1 is not of the form"),
            ("a http://me:s3cret@h/?a=b", "option 1 is not of the form"),
            ("a password=my s3cret", "option 2 is not of the form"),
            ("a x=s3cret x=2", "'x' is given twice"),
            ("a x='s3cret", "quote is not closed"),
        ):
            file = self.write("a.json", f'{{"transports": {{"wan": "{text}"}}}}')
            for arguments, place in ((("-config-file", file), file), (("-transport", f"wan={text}"), "-transport")):
                error = self.refused(*arguments)
                for words in ("transports.wan: ", cause, place, "installed transports: direct, "):
                    self.assertIn(words, error)
                self.assertNotIn("s3cret", error)

    def test_unknownLink(self) -> None:
        """
        A transport for an unknown or missing link is refused, in a file and in C{-transport}, without showing a secret.
        """
        self.assertIn("transports.dns", self.refused(hcl='transports { dns = "direct" }'))
        for text, cause in (("dns=direct", "unknown link 'dns'"), ("tls", "missing"), ("a password=s3cret", "missing")):
            error = str(self.assertRaises(FlagError, agent_flags, ["-transport", text]))
            self.assertIn(cause, error)
            self.assertNotIn("s3cret", error)


@implementer(ITransportProvider)
class Custom:
    """A transport that calls a function."""

    name = "custom"

    def __init__(self, network: Callable[..., Any]) -> None:
        self.network = network


def raising(error: BaseException) -> Callable[..., Any]:
    def network(options: Any, below: Any, context: Any) -> None:
        raise error

    return network


def needing_certificate(options: Any, below: Any, context: Any) -> Any:
    if options:
        raise ValueError("unknown option")
    if context.tls.certificate is None:
        raise ValueError("no certificate")
    return below


class ValidationTests(ConfigurationTestCase):
    """What the start and C{txconsul validate} find."""

    def validate(
        self, *arguments: str, network: Any = needing_certificate, here: bool, hcl: str = ""
    ) -> AgentConfiguration:
        self.data_dir = self.mktemp()
        loaded = self.load(f"-data-dir={self.data_dir}", *arguments, hcl=hcl, plugins=[Custom(network)])
        return validate_configuration(loaded, Clock(), here=here)

    def assertRefused(self, cause: str, *arguments: str, only_here: bool = False, **options: Any) -> None:
        for here in (True, False):
            if only_here and not here:
                self.assertIn(cause, "".join(self.validate(*arguments, here=here, **options).warnings))
                continue
            error = str(self.assertRaises(ConfigurationError, self.validate, *arguments, here=here, **options))
            for words in (cause, "installed transports: custom, direct, ", "(by -transport)"):
                self.assertIn(words, error)
            self.assertNotIn("s3cret", error)
            self.assertFalse(os.path.exists(self.data_dir))

    def test_namesAndOptions(self) -> None:
        """
        An unknown transport, an unknown option and a missing certificate are each refused before the data directory is
        created.
        """
        self.assertRefused("transports.rpc: unknown transport 'pigeon'", "-transport=rpc=pigeon")
        self.assertRefused("transports.clients: twisted: unknown option 'x'", "-transport=clients=twisted x=s3cret")
        self.assertRefused("transports.wan: custom: no certificate", "-server", "-transport=wan=custom")

    def test_brokenPlugin(self) -> None:
        """A broken transport plugin is named, without the secrets that its error repeats."""
        for network, cause in (
            (raising(KeyError("x")), "custom: the transport 'custom' failed with KeyError in network at "),
            (raising(SystemExit(0)), "custom: the transport 'custom' failed with SystemExit"),
            (raising(ValueError("bad http://me:s3cret/1@h")), "custom: bad http://me:hidden@h"),
            (raising(ValueError("bad 's3cret\\\\2'")), "custom: bad 'hidden'"),
            (lambda options, below, context: None, "a NoneType, does not provide INetwork"),
            (lambda options: None, "the transport 'custom' is broken"),
        ):
            flag = r"-transport=lan=custom url=http://me:s3cret/1@h token='s3cret\2'"
            self.assertRefused(cause, flag, network=network)

    def test_missingFiles(self) -> None:
        """
        A transport's missing file is an error on the agent's own machine, but only a warning when validating elsewhere.
        Another error is still reported beside it.
        """
        hcl = 'tls { internal_rpc { cert_file = "no.pem" key_file = "no-key.pem" } }'
        self.assertRefused("no.pem", "-transport=lan=custom", hcl=hcl, only_here=True)
        self.assertRefused("own", "-transport=lan=custom", network=raising(FileNotFoundError("own")), only_here=True)
        self.assertRefused("unknown option", "-transport=lan=custom", "-transport=rpc=custom x=1", hcl=hcl)

    def test_wanOfClient(self) -> None:
        """A client agent only warns of a WAN transport, but still refuses an unknown one."""
        warnings = self.validate("-transport=wan=custom", here=True).warnings
        self.assertEqual(warnings, ("transports.wan has no effect: only servers have a WAN link",))
        self.assertRefused("unknown transport", "-transport=wan=pigeon")
