"""The settings of secured agents."""

import os
from dataclasses import replace

from tests.agent.configuring import ConfigurationTestCase, host_info
from txconsul.configuration.schema import SETTINGS
from txconsul.configuration.secured import REFUSED, REQUIRED

FOUNDER = ("-server", "-secure")
INVITED = ("-invitation-file=invitation",)

#: Settings that are refused, and the key that the error names.
WEAKENING = {
    "acl { enabled = false }": "acl.enabled",
    'acl { default_policy = "allow" }': "acl.default_policy",
    'acl_default_policy = "allow"': "acl.default_policy",
    'acl { down_policy = "allow" }': "acl.down_policy",
    "acl { enable_token_persistence = false }": "acl.enable_token_persistence",
    "acl { enable_token_replication = false }": "acl.enable_token_replication",
    'acl { tokens { initial_management = "s3cret" } }': "acl.tokens.initial_management",
    "connect { enabled = false }": "connect.enabled",
    "connect { enable_mesh_gateway_wan_federation = true }": "connect.enable_mesh_gateway_wan_federation",
    'default_intention_policy = "allow"': "default_intention_policy",
    'encrypt = "s3cretAAAAAAAAAAAAAAAA=="': "encrypt",
    "encrypt_verify_incoming = false": "encrypt_verify_incoming",
    "encrypt_verify_outgoing = false": "encrypt_verify_outgoing",
    "verify_incoming = false": "tls.defaults.verify_incoming",
    "verify_incoming_rpc = false": "tls.internal_rpc.verify_incoming",
    "tls { defaults { verify_outgoing = false } }": "tls.defaults.verify_outgoing",
    "tls { internal_rpc { verify_server_hostname = false } }": "tls.internal_rpc.verify_server_hostname",
    'tls { https { tls_min_version = "TLSv1_1" } }': "tls.https.tls_min_version",
    'tls { defaults { ca_file = "ca.pem" } }': "tls.defaults.ca_file",
    'tls { internal_rpc { ca_path = "cas" } }': "tls.internal_rpc.ca_path",
    'tls { internal_rpc { cert_file = "own.pem" } }': "tls.internal_rpc.cert_file",
    "auto_encrypt { tls = true }": "auto_encrypt.tls",
    "auto_encrypt { allow_tls = true }": "auto_encrypt.allow_tls",
    "auto_config { enabled = true }": "auto_config.enabled",
    "auto_config { authorization { enabled = true } }": "auto_config.authorization.enabled",
    "enable_script_checks = true": "enable_script_checks",
    "disable_remote_exec = false": "disable_remote_exec",
    'addresses { http = "0.0.0.0" }': "addresses.http",
    'addresses { http = "127.0.0.1 10.1.2.3" }': "addresses.http",
    'addresses { http = "tcp:8500" }': "addresses.http",
    'addresses { http = "systemd:domain=INET:index=0" }': "addresses.http",
    'addresses { grpc = "10.1.2.3" }': "addresses.grpc",
    'transports { clients = "other" }': "transports.clients",
}


class SecuredSettingsTests(ConfigurationTestCase):
    """Defaults and refusals."""

    def set_up_directory(self) -> str:
        directory = self.directory()
        os.mkdir(os.path.join(directory, "secure"))
        self.write("secure/agent.json", "{}", directory)
        return directory

    def test_defaults(self) -> None:
        """
        C{-secure}, an invitation, or a data directory of a secured agent each turn on verified TLS and ACLs that deny
        by default.
        """
        with_variable = replace(host_info(), environment={"TXCONSUL_INVITATION": "s3cret"})
        for loaded in (
            self.load(*FOUNDER),
            self.load(*INVITED),
            self.load(host=with_variable),
            self.load(f"-data-dir={self.set_up_directory()}"),
        ):
            tls, acl = loaded.tls.internal_rpc, loaded.acl
            self.assertTrue(loaded.is_secured)
            self.assertTrue(tls.verify_incoming and tls.verify_outgoing and tls.verify_server_hostname)
            self.assertEqual((acl.enabled, acl.default_policy, acl.enable_token_persistence), (True, "deny", True))
            self.assertEqual(loaded.warnings, ())
            self.assertNotIn("s3cret", repr(loaded))

    def test_weakening(self) -> None:
        """
        Each setting in C{WEAKENING} is refused for a secured agent, also at a restart without flags. The error names
        the setting and quotes no secret.
        """
        restart = (f"-data-dir={self.set_up_directory()}",)
        for hcl, key in WEAKENING.items():
            for flags in (FOUNDER, INVITED, restart):
                error = self.refused(*flags, hcl=hcl)
                self.assertTrue(error.startswith(key) and "secured cluster" in error, error)
                self.assertNotIn("s3cret", error)
        self.assertEqual({*REQUIRED, *REFUSED} - set(SETTINGS), set())

    def test_strengthening(self) -> None:
        """Settings that repeat the defaults are accepted."""
        hcl = "tls { defaults { verify_outgoing = true verify_server_hostname = true } } acl { enabled = true }"
        self.assertTrue(self.load(*FOUNDER, hcl=hcl).is_secured)

    def test_managementToken(self) -> None:
        """
        A secured server refuses its management token as C{acl.tokens.default}, and the error does not show the token.
        """
        directory = self.set_up_directory()
        self.write("management.token", "s3cret\n", directory)
        error = self.refused(f"-data-dir={directory}", hcl='acl { tokens { default = "s3cret" } }')
        self.assertIn("acl.tokens.default is the management token", error)
        self.assertNotIn("s3cret", error)

    def test_founder(self) -> None:
        """The founder of a secured cluster must be a server that can start alone."""
        for flags, text in (
            (("-secure",), "requires 'server = true'"),
            (("-secure", "-dev"), "-dev is not possible"),
            ((*FOUNDER, "-bootstrap-expect=3"), "bootstrap_expect above 1"),
            ((*FOUNDER, "-read-replica"), "read_replica"),
            ((*FOUNDER, "-hcl", 'primary_datacenter = "other"'), "-new-datacenter"),
        ):
            self.assertIn(text, self.refused(*flags))

    def test_bootstrap(self) -> None:
        """
        A secured server ignores C{-bootstrap} and C{-bootstrap-expect=1}. An invited server warns of that, the founder
        does not.
        """
        for flag in ("-bootstrap", "-bootstrap-expect=1"):
            founder, invited = self.load(*FOUNDER, flag), self.load("-server", *INVITED, flag)
            self.assertEqual((founder.bootstrap, founder.warnings), (False, ()))
            self.assertEqual((invited.bootstrap, invited.bootstrap_expect), (False, 0))
            self.assertIn("has no effect", invited.warnings[0])

    def test_listeners(self) -> None:
        """
        A secured agent serves plain HTTP and gRPC only on loopback or a socket. HTTPS is on for other client addresses,
        or if its port is set.
        """
        for flags, http, grpc, https in (
            ((), "127.0.0.1:8500", "127.0.0.1:8502", ""),
            (("-client=127.0.0.9",), "127.0.0.9:8500", "127.0.0.9:8502", ""),
            (("-client=0.0.0.0",), "127.0.0.1:8500", "127.0.0.1:8502", "0.0.0.0:8501"),
            (("-client=10.1.2.3 ::1", "-grpc-port=-1"), "[::1]:8500", "", "10.1.2.3:8501"),
            (("-client=10.1.2.3", "-https-port=-1"), "127.0.0.1:8500", "127.0.0.1:8502", ""),
            (("-https-port=443",), "127.0.0.1:8500", "127.0.0.1:8502", "127.0.0.1:443"),
            (("-hcl", 'addresses { http = "unix:///http" }'), "/http", "127.0.0.1:8502", ""),
        ):
            loaded = self.load(*FOUNDER, *flags)
            found = (loaded.http_addresses, loaded.grpc_addresses, loaded.https_addresses)
            self.assertEqual([" ".join(map(str, addresses)) for addresses in found], [http, grpc, https], flags)
