"""Settings that would allow more than their author has meant are refused, or cause a warning."""

import re
from pathlib import Path

from tests.agent.configuring import ConfigurationTestCase
from txconsul.cli.commands.migrate.configuration_files import check_files
from txconsul.errors import ConfigurationError

ROOT = Path(__file__).parents[2]
REFUSAL = "would become the token. Add the flag -config-expand"
MANAGEMENT = ("acl { tokens { initial_management = %s } }", "acl { tokens { master = %s } }", "acl_master_token = %s")
RECOVERY = (
    "acl { tokens { agent_recovery = %s } }",
    "acl { tokens { agent_master = %s } }",
    "acl_agent_master_token = %s",
)
ENABLED = "-hcl=acl { enabled = true }"
REFERENCE = '"${env:TOKEN:-text}"'
NO_ADDRESS = r'"{{ GetInterfaceIP \"tunnel9\" }}"'


class TokenReferenceTests(ConfigurationTestCase):
    def test_everyName(self) -> None:
        """
        Without C{-config-expand}, a server refuses C{${env:...}} in the management or recovery token, under any of
        their names.
        """
        for form in (*MANAGEMENT, *RECOVERY):
            self.assertIn(REFUSAL, self.refused("-server", ENABLED, hcl=form % REFERENCE, for_start=True))

    def test_partOfToken(self) -> None:
        """A token that only contains a reference is refused, and the error does not show the rest of it."""
        error = self.refused(ENABLED, hcl=RECOVERY[0] % '"hidden-${file:token}"', for_start=True)
        self.assertEqual((REFUSAL in error, "hidden" in error), (True, False))

    def test_enabledByServers(self) -> None:
        """
        An unexpanded reference in the recovery token is also refused if ACLs are enabled by settings from the servers.
        """
        received = {"acl": {"enabled": True}}
        self.assertIn(REFUSAL, self.refused(hcl=RECOVERY[0] % REFERENCE, received=received, for_start=True))

    def test_harmless(self) -> None:
        """A token is accepted if it gets no permissions, is expanded, or has no reference."""
        for flags, hcl in (
            ([ENABLED], MANAGEMENT[0] % REFERENCE),
            (["-server"], MANAGEMENT[0] % REFERENCE),
            ([ENABLED], f"acl_agent_token = {REFERENCE}"),
            ([ENABLED, "-config-expand"], RECOVERY[0] % REFERENCE),
            ([ENABLED, "-config-expand"], RECOVERY[0] % '"$${file:token}"'),
            ([ENABLED], RECOVERY[0] % '"a${b}"'),
        ):
            self.assertTrue(self.load(*flags, hcl=hcl, for_start=True).acl.tokens)

    def test_otherCommands(self) -> None:
        """Commands that do not start an agent accept the reference."""
        path = self.write("a.hcl", 'bind_addr = "127.0.0.1" acl { enabled = true } ' + RECOVERY[2] % REFERENCE)
        self.assertTrue(self.load(f"-config-file={path}").acl.tokens)
        self.assertIsNotNone(check_files([path])[0])


class WarningTests(ConfigurationTestCase):
    def warnings(self, hcl: str, word: str) -> list[str]:
        return [text for text in self.load(hcl=hcl).warnings if word in text]

    def test_enabledOmitted(self) -> None:
        """Each setting that suggests access control causes a warning without C{acl.enabled}."""
        for hcl in ('acl { default_policy = "deny" }', *[form % '"a"' for form in (*MANAGEMENT, *RECOVERY)]):
            self.assertEqual(len(self.warnings(hcl, "acl.enabled = false ends")), 1, hcl)

    def test_enabledNotNeeded(self) -> None:
        """There is no warning if C{acl.enabled} has a value, or nothing suggests access control."""
        for hcl in (
            'acl { enabled = false default_policy = "deny" }',
            'acl { enabled = true default_policy = "deny" }',
            'acl_datacenter = "dc1" acl_default_policy = "deny"',
            'acl { default_policy = "allow" tokens { agent = "a" initial_management = "" } }',
            'acl { default_policy = "deny" } tls { internal_rpc { verify_outgoing = true } }'
            ' auto_config { enabled = true intro_token = "a" server_addresses = ["a"] }',
        ):
            self.assertEqual(self.warnings(hcl, "acl.enabled"), [], hcl)

    def test_addressNotFound(self) -> None:
        """The warning about a template without a result names the setting and the address that is used."""
        for name in ("dns", "http", "https", "grpc", "grpc_tls"):
            hcl = f'client_addr = "10.1.2.3" addresses {{ {name} = {NO_ADDRESS} }} ports {{ {name} = 9000 }}'
            (warning,) = self.warnings(hcl, "template")
            self.assertRegex(warning, rf"^addresses\.{name}: .* 10\.1\.2\.3:9000 ")

    def test_addressNotNeeded(self) -> None:
        """There is no warning if the listener is off, or the setting is empty or gives an address."""
        for hcl in (
            f"addresses {{ https = {NO_ADDRESS} }}",
            f"addresses {{ http = {NO_ADDRESS} }} ports {{ http = -1 }}",
            f'addresses {{ http = "127.0.0.1 {NO_ADDRESS[1:]} }}',
            'addresses { http = "{{ GetPrivateIP }}" dns = "" }',
        ):
            self.assertEqual(self.warnings(hcl, "template"), [], hcl)

    def test_blockedEndpoints(self) -> None:
        """Only a prefix that blocks nothing causes a warning, which has the right spelling."""
        hcl = 'http_config { block_endpoints = ["v1/kv", "/v1/acl/*", "v1/agent*", "*", "/v1/kv/a*b", "/v1/txn", ""] }'
        spellings = [text.rpartition("Write ")[2] for text in self.warnings(hcl, "block_endpoints")]
        self.assertEqual(spellings, ['"/v1/kv"', '"/v1/acl/"', '"/v1/agent"', '"/"'])

    def test_examples(self) -> None:
        """
        The example files and the manual's agent settings cause no warning about ACLs, addresses or blocked endpoints.
        """
        texts = [path.read_text() for folder in ("examples", "contrib") for path in (ROOT / folder).rglob("*.hcl")]
        for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
            texts += re.findall(r"```(?:hcl|json)\n(.*?)```", page.read_text(), re.DOTALL)
        loaded = 0
        for text in filter(re.compile(r"\b(acl|addresses|block_endpoints)\b").search, texts):
            path = self.write("a.json" if text.lstrip().startswith("{") else "a.hcl", text)
            try:
                configuration = self.load(f"-config-file={path}")
            except ConfigurationError:  # it is a policy or a config entry, or it needs other settings
                continue
            loaded += 1
            self.assertEqual(configuration.warning_codes, frozenset(), text)
            self.assertNotIn("block_endpoints", str(configuration.warnings), text)
        self.assertGreaterEqual(loaded, 4)
