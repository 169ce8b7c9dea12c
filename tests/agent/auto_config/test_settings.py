"""The settings of C{auto_config}, and the place of the servers' settings among the others."""

import json
from dataclasses import replace

from twisted.internet.task import Clock

from tests.agent.auto_config.intro_tokens import authorization
from tests.agent.configuring import ConfigurationTestCase, host_info
from txconsul.assembly.startup_validation import validate_configuration
from txconsul.errors import ConfigurationError

_CLIENT = 'tls { internal_rpc { verify_outgoing = true } } auto_config { enabled = true server_addresses = ["%s"] %s }'


class SettingsTests(ConfigurationTestCase):
    def test_environmentVariable(self) -> None:
        """
        C{CONSUL_INTRO_TOKEN} supplies the intro token. If C{intro_token} or C{intro_token_file} is set too, the
        variable wins and there is a warning.
        """
        host = replace(host_info(), environment={"CONSUL_INTRO_TOKEN": "variable"})
        for more, warning in (
            ("", ""),
            ('intro_token = "own"', "Using the value from the environment variable"),
            ('intro_token_file = "file"', "The intro token will be used instead of the file"),
        ):
            configuration = self.load(hcl=_CLIENT % ("a", more), host=host)
            self.assertEqual(configuration.auto_config.intro_token, "variable")
            self.assertEqual([warning in text for text in configuration.warnings], [True] if warning else [])

    def test_addressTemplate(self) -> None:
        """Addresses may be templates."""
        configuration = self.load(hcl=_CLIENT % ("{{ GetPrivateIP }}:8300", 'intro_token = "a"'))
        self.assertEqual(configuration.auto_config.server_addresses, ("10.1.2.3:8300",))

    def test_order(self) -> None:
        """The servers' settings override defaults. Files and flags override them, also with deprecated keys."""
        received = {"node_name": "theirs", "retry_join": ["b"], "acl": {"down_policy": "deny", "token_ttl": "1s"}}
        file = self.write("a.hcl", 'acl_ttl = "2s" retry_join = ["c"]')
        configuration = self.load("-node=own", "-retry-join=a", f"-config-file={file}", received=received)
        self.assertEqual((configuration.node_name, configuration.retry_join), ("own", ("a", "b", "c")))
        self.assertEqual((configuration.acl.down_policy, configuration.acl.token_ttl), ("deny", 2))

    def test_fileIsNoConfiguration(self) -> None:
        """The stored response is skipped if the data directory is also a configuration directory."""
        directory = self.directory()
        self.write("auto-config.json", '{"Config": {}}', directory)
        (warning,) = self.load(f"-config-dir={directory}", f"-data-dir={directory}").warnings
        self.assertIn("the agent keeps its own data in it", warning)

    def validate_server(self, **static: object) -> tuple[str, ...]:
        """Return the warnings for a server with these settings of the authorizer."""
        keys = {"server": True, "tls": {"internal_rpc": {"cert_file": "c"}}, "auto_config": authorization(**static)}
        configuration = self.load(f"-config-file={self.write('a.json', json.dumps(keys))}")
        return validate_configuration(configuration, Clock(), here=False).warnings

    def test_unmappedClaim(self) -> None:
        """An assertion that names a claim without a mapping causes a warning."""
        usual = self.validate_server()
        (warning,) = {*self.validate_server(claim_assertions=['"${node}" not in list.retired'])} - {*usual}
        self.assertIn('no claim is mapped to "list.retired"', warning)

    def test_invalidAuthorizer(self) -> None:
        """Keys and assertions are validated before the start."""
        for static, reason in [
            ({"jwt_validation_pub_keys": ["x"]}, "static has invalid configuration: error parsing public key"),
            ({"jwt_supported_algs": ["HS256"]}, "Invalid supported algorithm: HS256"),
            ({"jwks_ca_cert": "x"}, "'JWKSCACert' should not be set unless 'JWKSURL' is set"),
            ({"oidc_discovery_ca_cert": "x"}, "'OIDCDiscoveryCACert' should not be set"),
            ({"claim_assertions": ["value.a == ${other}"]}, "unknown variable accessed: other"),
            ({"claim_assertions": ["value.a =="]}, 'static.claim_assertion "value.a ==" is invalid'),
            ({"claim_assertions": ["other.a == b"]}, "is invalid"),
        ]:
            self.assertIn(reason, str(self.assertRaises(ConfigurationError, self.validate_server, **static)))

    def test_allowReuse(self) -> None:
        """
        C{allow_reuse = false} causes a warning, because a JWT can always be used again. The value C{true} causes none.
        """
        for allowed in (True, False):
            self.assertEqual("allow_reuse" in "".join(self.validate_server(allow_reuse=allowed)), not allowed)
