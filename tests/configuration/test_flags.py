"""The agent's flags."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.configuration import AGENT_FLAGS, ConfigurationError, agent_flags, load
from txconsul.configuration.decode import decode
from txconsul.language.go.flags import OPTIONAL_BOOL, OPTIONAL_DURATION, OPTIONAL_INT, PAIRS, FlagError, HelpRequested

#: Consul 1.21's, by its reference of the command line.
NAMES = """
advertise advertise-wan allow-write-http-from alt-domain auto-reload-config bind bootstrap bootstrap-expect
check_output_max_size client config-dir config-file config-format data-dir datacenter default-query-time dev
disable-host-node-id disable-keyring-file dns-port domain enable-local-script-checks enable-script-checks encrypt
grpc-port grpc-tls-port hcl http-port https-port join join-wan log-file log-json log-level log-rotate-bytes
log-rotate-duration log-rotate-max-files max-query-time node node-id node-meta non-voting-server pid-file
primary-gateway protocol raft-protocol read-replica recursor rejoin retry-interval retry-interval-wan retry-join
retry-join-wan retry-max retry-max-wan segment serf-lan-allowed-cidrs serf-lan-bind serf-lan-port
serf-wan-allowed-cidrs serf-wan-bind serf-wan-port server server-port syslog ui ui-content-path ui-dir
"""


class FlagTests(SynchronousTestCase):
    """What each flag sets."""

    def test_allOfConsuls(self) -> None:
        """The agent has exactly the flags of Consul's agent and six of its own, and none of them is hidden."""
        listed = {flag.name for flag in AGENT_FLAGS if not flag.hidden}
        own = "transport", "dc", "secure", "invitation-file", "config-expand", "dial-out"
        self.assertEqual(listed, {*NAMES.split(), *own})
        self.assertEqual(len(listed), len(AGENT_FLAGS))

    def test_everyFlagSetsAKeyOfItsType(self) -> None:
        """The value of each flag has the type of its key."""
        samples = ((OPTIONAL_BOOL, "true"), (OPTIONAL_INT, "3"), (OPTIONAL_DURATION, "90s"), (PAIRS, "a:b"))
        for flag in AGENT_FLAGS:
            sample = next((text for kind, text in samples if kind is flag.kind), "lan=x")
            flags = agent_flags([f"-{flag.name}={sample}"])
            decoded = decode(flags.values, json=False)
            self.assertEqual((decoded.values, decoded.unknown), (flags.values, {}), flag.name)
            self.assertEqual(
                len(flags.origins),
                0 if flag.name in "config-dir config-expand config-file config-format dev hcl" else 1,
            )

    def test_values(self) -> None:
        """
        Boolean, numeric, duration, list and map flags each set their configuration key, and the flag is recorded as its
        origin.
        """
        flags = agent_flags(
            [
                *("-server", "-bootstrap-expect=1", "--data-dir", "d", "-node-meta", "a:b", "-node-meta=c:d"),
                *("-http-port", "80", "-ui", "-max-query-time=90s", "-recursor", "1.1.1.1", "--dc", "lab"),
                "-enable-script-checks=false",
            ]
        )
        self.assertEqual(
            flags.values,
            {
                "server": True,
                "bootstrap_expect": 1,
                "data_dir": "d",
                "node_meta": {"a": "b", "c": "d"},
                "ports": {"http": 80},
                "ui_config": {"enabled": True},
                "max_query_time": "1m30s",
                "recursors": ["1.1.1.1"],
                "datacenter": "lab",
                "enable_script_checks": False,
            },
        )
        self.assertEqual(flags.origins["ports.http"], "-http-port")

    def test_filesKeepTheirOrder(self) -> None:
        """C{-config-file} and C{-config-dir} form one list, in the order of the command line."""
        flags = agent_flags(["-config-file=a", "-config-dir=b", "-config-file=c", "-hcl", "x = 1", "-dev"])
        self.assertEqual((flags.config_files, flags.hcl, flags.dev), (("a", "b", "c"), ("x = 1",), True))

    def test_oldFlags(self) -> None:
        """-join adds to -retry-join, with a warning."""
        flags = agent_flags(["-join=a", "-retry-join=b", "-join-wan=c"])
        self.assertEqual(flags.values, {"retry_join": ["b", "a"], "retry_join_wan": ["c"]})
        self.assertEqual(len(flags.warnings), 2)

    def test_arguments(self) -> None:
        """An agent has no arguments but flags."""
        flags = agent_flags(["-dev", "consul.hcl"])
        error = self.assertRaises(ConfigurationError, load, flags)
        self.assertEqual(str(error), "Unexpected extra arguments: [consul.hcl]")

    def test_refusals(self) -> None:
        """Unknown flags and invalid values are refused. Other arguments are returned."""
        for arguments in (["-no-such-flag"], ["-http-port=x"], ["-server=perhaps"], ["-retry-interval=5"], ["-node"]):
            self.assertRaises(FlagError, agent_flags, arguments)
        self.assertRaises(HelpRequested, agent_flags, ["-h"])
        self.assertEqual(agent_flags(["-server", "extra"]).rest, ("extra",))
