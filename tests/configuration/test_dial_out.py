"""The setting C{dial_out}: what it requires, and what a secured server has remembered."""

import json

from twisted.trial.unittest import SynchronousTestCase

from txconsul.configuration import ConfigurationError, HostInfo, agent_flags, load
from txconsul.configuration.dial_out import RememberedDialOut, dial_out_to_remember
from txconsul.configuration.own_files import DIAL_OUT_FILE, SECURED_AGENT_FILE

JOIN = "-retry-join-wan=office.example"
REMEMBERED = json.dumps({"dial_out": True, "retry_join_wan": ["old.example"]}).encode()


def loaded(*flags, remembered=None, is_secured=True):
    files = {f"/data/{SECURED_AGENT_FILE}": b"{}" if is_secured else None, f"/data/{DIAL_OUT_FILE}": remembered}
    host = HostInfo(interfaces=lambda: (), environment={}, read_file=files.get)
    return load(agent_flags(["-data-dir=/data", "-bind=10.0.0.1", *flags]), host=host)


class DialOutValidationTests(SynchronousTestCase):
    def test_refusals(self):
        """Each refusal of C{dial_out} names what is missing."""
        for flags, cause in {
            ("-dial-out", JOIN): "requires 'server = true'",
            ("-server", "-dial-out"): "requires retry_join_wan",
            ("-server", "-dial-out", JOIN, "-serf-wan-port=-1"): "ports.serf_wan",
        }.items():
            self.assertIn(cause, str(self.assertRaises(ConfigurationError, loaded, *flags)))

    def test_needsCertificates(self):
        """Outside a secured cluster, the refusal names each setting of TLS that is off."""
        flags = "-server", "-dial-out", JOIN, "-hcl=tls { internal_rpc { verify_incoming = true } }"
        error = self.assertRaises(ConfigurationError, loaded, *flags, is_secured=False)
        self.assertIn("or verify_outgoing and verify_server_hostname in tls.internal_rpc", str(error))

    def test_gateways(self):
        """Federation through mesh gateways excludes C{dial_out}."""
        gateways = "-hcl=connect { enabled = true, enable_mesh_gateway_wan_federation = true }"
        error = self.assertRaises(ConfigurationError, loaded, "-server", "-dial-out", gateways, is_secured=False)
        self.assertIn("'dial_out = true' is incompatible", str(error))

    def test_primary(self):
        """A first server with C{dial_out} gets a warning, since no datacenter could join it."""
        configuration = loaded("-server", "-secure", "-dial-out", JOIN, is_secured=False)
        self.assertIn("dial_out is set in the primary", " ".join(configuration.warnings))


class RememberedDialOutTests(SynchronousTestCase):
    def test_givenValuesWin(self):
        """Remembered values fill in only what is not given, and C{-dial-out=false} drops both."""
        for flags, expected in {
            (): RememberedDialOut(True, ("old.example",)),
            ("-dial-out",): RememberedDialOut(True, ("old.example",)),
            (JOIN,): RememberedDialOut(True, ("office.example",)),
            ("-dial-out=false",): RememberedDialOut(),
            ("-hcl=dial_out = false",): RememberedDialOut(),
        }.items():
            configuration = loaded("-server", *flags, remembered=REMEMBERED)
            self.assertEqual(dial_out_to_remember(configuration), expected, flags)
            self.assertEqual(configuration.retry_join_wan, expected.retry_join_wan, flags)

    def test_notSecured(self):
        """The file means nothing in a data directory that is not yet that of a secured agent."""
        for flags in (("-server",), ("-server", "-secure")):
            self.assertFalse(loaded(*flags, remembered=REMEMBERED, is_secured=False).dial_out)

    def test_damaged(self):
        """A damaged file gives a warning, and the server starts."""
        configuration = loaded("-server", remembered=b'{"dial_out": 7')
        self.assertIn("dial-out.json is damaged", " ".join(configuration.warnings))
