"""C{twist txconsul}: its options, and the service that they make."""

import os
import re
from contextlib import chdir
from functools import partial, reduce
from ipaddress import ip_interface
from itertools import product
from pathlib import Path
from random import Random
from unittest.mock import Mock

from twisted.application.service import IServiceMaker
from twisted.application.twist._options import TwistOptions
from twisted.logger import capturedLogs, formatEvent
from twisted.plugin import getPlugins
from twisted.python.usage import UsageError
from twisted.scripts.twistd import ServerOptions
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.net.tls.issued import CA, certificate_pem
from txconsul.agent.lifecycle import loopback_mark
from txconsul.agent.listeners.http import ui_url
from txconsul.assembly import startup_validation, twist_process
from txconsul.assembly.twist_process import TwistProcess
from txconsul.configuration import AGENT_FLAGS, AgentConfiguration, HostInfo, agent_flags, load
from txconsul.configuration.decode import decode
from txconsul.configuration.secured import is_loopback
from txconsul.storage.disk_thread import Inline
from txconsul.system.network_interfaces import Interface
from txconsul.tap import Options


class PluginTests(SynchronousTestCase):
    """How twist finds us."""

    def test_found(self) -> None:
        """Twisted finds one plugin named C{txconsul}, which makes its options."""
        (plugin,) = [one for one in getPlugins(IServiceMaker) if one.tapname == "txconsul"]
        self.assertIsInstance(plugin.options(), Options)


class OptionsTests(SynchronousTestCase):
    """What flags ask for."""

    def options(self, *arguments: str) -> Options:
        """The options of a command line."""
        options = Options()
        options.parseOptions(["--bind", "127.0.0.1", *arguments])
        return options

    def test_oneServer(self) -> None:
        """A server without others to join elects itself, and stores its data in the current directory."""
        configuration = self.options("--server", "--dc", "dc7").loaded.configuration
        self.assertEqual((configuration.datacenter, configuration.bootstrap), ("dc7", True))
        self.assertEqual(os.path.normpath(configuration.data_dir), "txconsul-data")
        self.assertEqual(configuration.warnings, ())

    def test_dataDirectoryWithFile(self) -> None:
        """A file changes the default data directory only if it names another."""
        file, other = Path(self.mktemp() + ".hcl"), self.mktemp()
        for text, expected in (
            ('check { name = "disk", ttl = "1m" }', "txconsul-data"),
            (f'data_dir = "{other}"', other),
        ):
            file.write_text(text)
            configuration = self.options("--server", f"--config-file={file}").loaded.configuration
            self.assertEqual(os.path.normpath(configuration.data_dir), expected)

    def test_onlyVotersBootstrap(self) -> None:
        """A client agent and a read replica do not found a cluster, also without others to join."""
        for arguments in ([], ["-server", "-read-replica"]):
            self.assertFalse(self.options(*arguments).loaded.configuration.bootstrap)

    def startElsewhere(self, *old_files: str, hcl: str = "") -> tuple[Path, Options]:
        """Start with relative paths as under C{twistd --rundir=run}. Return the first directory, and the options."""
        directory = Path(self.mktemp()).resolve()
        (directory / "run/data/services").mkdir(parents=True)
        (directory / "a.hcl").write_text(f'data_dir = "data" {hcl}')
        (directory / "ca.pem").write_bytes(certificate_pem(CA[0]))
        for name in old_files:
            (directory / name).touch()
        self.patch(twist_process, "process_status", Mock())
        self.patch(TwistProcess, "_add_agent", Mock())
        with chdir(directory):
            options = self.options("-server", "-config-file=a.hcl")
            service = TwistProcess(options.loaded, Mock())
            os.chdir("run")
            service.startService()
        return directory, options

    def test_runDirectory(self) -> None:
        """The agent and its reloads keep their files after twistd has changed the working directory."""
        directory, options = self.startElsewhere()
        self.assertEqual(
            {options.loaded.configuration.data_dir, options.loaded.reread().data_dir}, {str(directory / "data")}
        )

    def test_tlsFilesInFirstDirectory(self) -> None:
        """A reload finds the TLS files where the start has found them."""
        hcl = 'tls { defaults { ca_file = "ca.pem" } } external_checks { ca_file = "ca.pem" }'
        directory, options = self.startElsewhere(hcl=hcl)
        for one in options.loaded.configuration, options.loaded.reread():
            sections = (one.tls.internal_rpc, one.tls.https, one.tls.grpc, one.external_checks)
            self.assertEqual({section.ca_file for section in sections}, {str(directory / "ca.pem")})

    def test_filesInRunDirectory(self) -> None:
        """
        If the relative data directory already has an agent's files below twistd's run directory, the agent uses that
        one and logs its path.
        """
        with capturedLogs() as events:
            directory, options = self.startElsewhere("run/data/protection")
        self.assertEqual(options.loaded.configuration.data_dir, "data")
        self.assertIn(str(directory / "run/data"), "".join(map(formatEvent, events)))

    def test_registrationInRunDirectory(self) -> None:
        """A single stored service below twistd's run directory makes the agent use the data directory there."""
        self.assertEqual(self.startElsewhere("run/data/services/1")[1].loaded.configuration.data_dir, "data")

    def test_foreignFilesInRunDirectory(self) -> None:
        """Empty folders and the files of others do not make the agent look for its data below the new directory."""
        directory, options = self.startElsewhere("run/data/notes")
        self.assertEqual(options.loaded.configuration.data_dir, str(directory / "data"))

    def test_watchedFiles(self) -> None:
        """
        After twistd has changed the working directory, the configuration lists its files by their absolute paths in the
        original directory.
        """
        directory, options = self.startElsewhere()
        self.assertEqual(options.loaded.configuration.files, (str(directory / "a.hcl"),))

    def test_dataDir(self) -> None:
        """C{-data-dir} sets the data directory, and with C{-dev} there is none."""
        path = self.mktemp()
        self.assertEqual(self.options("-server", f"-data-dir={path}").loaded.configuration.data_dir, path)
        self.assertEqual(self.options("-dev").loaded.configuration.data_dir, "")

    def test_file(self) -> None:
        """A C{data_dir} from a configuration file is not replaced by the default directory."""
        path = Path(self.mktemp()).with_suffix(".hcl")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text('server = true\nbootstrap_expect = 1\ndata_dir = "elsewhere"\n')
        configuration = self.options("--config-file", str(path)).loaded.configuration
        self.assertEqual(configuration.data_dir, "elsewhere")

    def test_webUI(self) -> None:
        """The web UI is on while only this machine can connect, unless a setting says otherwise. A reload agrees."""
        for arguments, url in (
            ([], "http://127.0.0.1:8500/ui/"),
            (["-client", "::1", "-ui-content-path", "/x"], "http://[::1]:8500/x/"),
            (["-client", "0.0.0.0", "-ui"], "http://localhost:8500/ui/"),
            (["-client", "0.0.0.0", "-ui-dir", "."], "http://localhost:8500/ui/"),
            (["-ui-dir", "."], "http://127.0.0.1:8500/ui/"),
            (["-client", "0.0.0.0"], ""),
            (["-hcl", 'addresses { http = "127.0.0.1 192.0.2.1" }'], ""),
            (["-hcl", 'addresses { http = "127.0.0.1 unix:///x" }'], ""),
            (["-ui=false"], ""),
            (["-hcl", "ui = false"], ""),
            (["-hcl", "ui_config { enabled = false }"], ""),
        ):
            options = self.options("--server", *arguments)
            self.assertEqual(
                (ui_url(options.loaded.configuration), ui_url(options.loaded.reread())), (url, url), arguments
            )

    def test_misplacedOption(self) -> None:
        """The error for an option of twist or twistd says that it goes before the plugin's name."""
        for parent, argument, option in (
            (TwistOptions, "--reactor=poll", "--reactor"),
            (TwistOptions, "--log-format", "--log-format"),
            (ServerOptions, "-n", "--nodaemon"),
        ):
            options = Options()
            options.parent = parent()
            error = self.assertRaises(UsageError, options.parseOptions, ["--server", argument])
            self.assertEqual(str(error), f"{option} is an option of Twisted: put it before 'txconsul'")

    def test_refused(self) -> None:
        """
        An unknown flag raises L{UsageError} with a suggestion. An invalid setting raises L{SystemExit} with a message
        that names it.
        """
        self.assertIn('-sever; did you mean "-server"?', str(self.assertRaises(UsageError, self.options, "--sever")))
        for arguments, word in (
            (["--server", "-hcl", "colour = 1"], "colour"),
            (["--server", "-hcl", 'acl { enabled = true default_policy = "maybe" }'], "acl.default_policy"),
            (["--server", "-hcl", "tls { internal_rpc { verify_outgoing = true } }"], "tls.internal_rpc"),
            (["--server", "-node-id", "x"], "NodeID"),
        ):
            self.assertIn(word, str(self.assertRaises(SystemExit, self.options, *arguments)))

    def test_usage(self) -> None:
        """The usage begins with examples that work, and lists each flag once."""
        usage = Options().getUsage()
        examples = re.findall("^  twist txconsul (.*)", usage.partition("\n  -server\n")[0], re.M)
        self.assertEqual([agent_flags(example.split()).rest for example in examples], [()] * 3)
        listed = sorted(re.findall(r"^  -([\w-]+)", usage, re.M))
        self.assertEqual(listed, sorted(flag.name for flag in AGENT_FLAGS))
        self.assertIn("-data-dir", Options().getUsage())
        self.assertIn("-data-dir", str(Options()))


class LoopbackTests(SynchronousTestCase):
    """A server that is not meant for a cluster stays on loopback."""

    def setUp(self) -> None:
        self.directory = Path(self.mktemp())
        self.patch(twist_process, "process_status", Mock())
        self.patch(twist_process, "DiskThread", lambda reactor, name: Inline())
        self.patch(TwistProcess, "_add_agent", Mock())
        interfaces = [
            Interface("eth0", ip_interface("10.0.0.1/24"), default=True),
            Interface("docker0", ip_interface("172.17.0.1/16")),
        ]
        self.patch(loopback_mark, "read_interfaces", lambda: interfaces)
        self.patch(startup_validation, "load", partial(load, host=HostInfo(interfaces=lambda: interfaces)))

    def start(self, *arguments: str, listens: bool = True) -> AgentConfiguration:
        """Start a server up to the point where it would open its data, and return the configuration of a reload."""
        options = Options()
        options.parseOptions(["--server", f"--data-dir={self.directory}", *arguments])
        service = TwistProcess(options.loaded, Mock())
        service.startService()
        if listens:
            service._on_listening()
        (self.directory / "node-id").touch()
        self.assertEqual(options.loaded.reread().rpc_bind, options.loaded.configuration.rpc_bind)
        return options.loaded.reread()

    def listening(self, **hosts: str) -> str:
        return "--hcl=addresses { " + ", ".join(f'{name} = "{host}"' for name, host in hosts.items()) + " }"

    def is_closed(self, one: AgentConfiguration) -> bool:
        return all(is_loopback(address.host) for address in (one.rpc_bind, one.serf_lan_bind, one.serf_wan_bind))

    def add_files(self, *names: str) -> None:
        self.directory = Path(self.mktemp())
        for name in names:
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).touch()

    def test_newServer(self) -> None:
        """RPC and both gossip pools listen on loopback, at the first start and at the next."""
        for arguments in ([], ["--dc=dc1", "--bootstrap", "--node=a", "--secure=false"]):
            one = self.start(*arguments)
            hosts = {one.rpc_bind.host, one.serf_lan_bind.host, one.serf_wan_bind.host, one.advertise_address}
            self.assertEqual((hosts, one.is_loopback_only), ({"127.0.0.1"}, True))

    def test_runDirectory(self) -> None:
        """A server with a relative data directory also stays on loopback under C{twistd --rundir}."""
        (self.directory / "run").mkdir(parents=True)
        with chdir(self.directory):
            options = Options()
            options.parseOptions(["--server"])
            service = TwistProcess(options.loaded, Mock())
            os.chdir("run")
            service.startService()
        self.assertEqual(options.loaded.configuration.rpc_bind.host, "127.0.0.1")

    def test_log(self) -> None:
        """The start names the flag that lets other machines join."""
        with capturedLogs() as events:
            self.start()
        self.assertIn("--bind", "".join(map(formatEvent, events)))

    def test_foreignFiles(self) -> None:
        """Files that no agent has written do not make a directory a used one."""
        self.add_files(".DS_Store", "lost+found/1")
        self.assertTrue(self.start().is_loopback_only)

    def test_usedDirectory(self) -> None:
        """A directory with any file of an agent and without the mark stays on the network."""
        for name in ("node-id", "format", "raft/vote", "serf/local.snapshot"):
            self.add_files(name)
            self.assertEqual(self.start().rpc_bind.host, "0.0.0.0", name)

    @slow
    def test_meantForCluster(self) -> None:
        """Each setting for a cluster removes the mark, so that later starts without it stay on the network."""
        file = Path(self.mktemp() + ".hcl")
        file.write_text('bind_addr = "0.0.0.0"')
        advertise = "--advertise=10.0.0.1"
        for argument in (
            *("--bind=10.0.0.1", "--serf-lan-bind=10.0.0.1", "--serf-wan-bind=10.0.0.1", advertise),
            *('--hcl=advertise_addr_ipv4 = "10.0.0.1"', '--hcl=advertise_addr_wan_ipv6 = "fd00::1"'),
            *("--advertise-wan=10.0.0.1", "--bootstrap-expect=1", "--read-replica", "--transport=wan=twisted"),
            *(f"--config-file={file}", "--hcl=bootstrap_expect = 1", "--secure", "--encrypt=" + "A" * 43 + "="),
        ):
            self.add_files()
            self.start()
            self.assertFalse(self.start(argument).is_loopback_only, argument)
            self.assertEqual(self.start().rpc_bind.host, "0.0.0.0", argument)

    def test_joining(self) -> None:
        """A flag for joining is meant for a cluster."""
        for flag in ("--join", "--retry-join", "--join-wan", "--retry-join-wan"):
            self.assertFalse(self.start(flag, "10.0.0.1", "--bind=127.0.0.1", listens=False).is_loopback_only, flag)

    def test_clusterKeys(self) -> None:
        """Each key that counts as about other agents is a setting."""
        for key in (*loopback_mark._CLUSTER_KEYS, *loopback_mark._CLUSTER_KEYS_WITH_DEFAULT):
            nested = reduce(lambda value, name: {name: value}, reversed(key.split(".")), None)
            self.assertEqual(decode(nested, json=True).unknown, {}, key)

    def test_secondary(self) -> None:
        """A server of a secondary datacenter is meant for a cluster, and one that names its own as primary is not."""
        started = [self.start(f'--hcl=primary_datacenter = "{name}"') for name in ("dc1", "dc2")]
        self.assertEqual([one.is_loopback_only for one in started], [True, False])

    @slow
    def test_unrelatedSettings(self) -> None:
        """A new or marked server stays on loopback with other settings, and afterwards."""
        file = Path(self.mktemp() + ".hcl")
        file.write_text('check { name = "disk", ttl = "1m" }\nretry_join = []')
        for argument in (f"--config-file={file}", "--hcl=dns_config { only_passing = true }", "--bind=127.0.0.1"):
            self.add_files()
            for arguments in ([argument], [], [argument], []):
                self.assertEqual(self.start(*arguments).rpc_bind.host, "127.0.0.1", argument)

    @slow
    def test_loopbackAddresses(self) -> None:
        """An address for other agents that is on loopback opens no port, in that start or the next."""
        for flag in ("--bind", "--advertise", "--advertise-wan", "--serf-lan-bind", "--serf-wan-bind"):
            self.add_files()
            started = [self.start(f"{flag}=127.0.0.5"), self.start()]
            self.assertEqual([self.is_closed(one) for one in started], [True, True], flag)

    def test_loopbackAsGiven(self) -> None:
        """A server listens on the loopback address that it was given and advertises it, whatever else it serves."""
        for argument, host in product(("--bind", "--advertise"), ("127.0.0.5", "::1")):
            one = self.start(f"{argument}={host}", "--client=0.0.0.0")
            self.assertEqual((one.rpc_bind.host, one.advertise_address, one.refuses_joins), (host, host, False))

    @slow
    def test_anyListeners(self) -> None:
        """With any hosts for gRPC, HTTP and DNS, RPC and gossip are closed, and a listener has the advertised one."""
        random, hosts = Random(1), ("127.0.0.1", "0.0.0.0", "::", "10.0.0.1", "172.17.0.1", "192.0.2.1")
        for _ in range(20):
            chosen = {name: random.choice(hosts) for name in ("grpc_tls", "http", "dns")}
            one = self.start(self.listening(**chosen))
            served = {"10.0.0.1" if host in ("0.0.0.0", "::") else host for host in chosen.values()} - {"127.0.0.1"}
            self.assertTrue(self.is_closed(one), chosen)
            self.assertIn(one.advertise_address, served or {"127.0.0.1"}, chosen)

    def test_advertisedAddress(self) -> None:
        """The usual address is advertised if a listener covers it, and otherwise that of gRPC, HTTP or DNS."""
        for hosts, expected in (
            ({"grpc_tls": "192.0.2.1", "dns": "0.0.0.0"}, "10.0.0.1"),
            ({"grpc_tls": "192.0.2.1", "dns": "10.0.0.1"}, "10.0.0.1"),
            ({"grpc_tls": "192.0.2.1", "http": "192.0.2.2", "dns": "192.0.2.3"}, "192.0.2.1"),
            ({"http": "192.0.2.2", "dns": "192.0.2.3"}, "192.0.2.2"),
            ({"dns": "192.0.2.3"}, "192.0.2.3"),
        ):
            self.assertEqual(self.start(self.listening(**hosts)).advertise_address, expected, hosts)

    def test_refusesJoins(self) -> None:
        """Only a server that advertises an address on which its gossip does not listen refuses joins."""
        started = [self.start(*arguments) for arguments in ([], ["--client=0.0.0.0"])]
        self.assertEqual([one.refuses_joins for one in started], [False, True])

    def test_adviceOnSeveralAddresses(self) -> None:
        """The flags that the warning about several addresses advises choose one, and open no port."""
        (warning,) = [one for one in self.start("--client=0.0.0.0").warnings if "several private" in one]
        advice = warning.partition("start it with ")[2].replace("ADDRESS", "172.17.0.1").split()
        advised = self.start("--client=0.0.0.0", *advice)
        self.assertEqual(advised.advertise_address, "172.17.0.1")
        self.assertEqual([self.is_closed(advised), self.is_closed(self.start())], [True, True])

    def test_noAdviceWithoutChoice(self) -> None:
        """A server that serves no or one address has no warning about the machine's other addresses."""
        for arguments in ([], ["--client=172.17.0.1"]):
            self.assertNotIn("several private", "".join(self.start(*arguments).warnings))

    def test_unixSocket(self) -> None:
        """HTTP at a Unix socket serves no other machine."""
        self.assertEqual(self.start(self.listening(http="unix:///run/agent.sock")).advertise_address, "127.0.0.1")

    def test_failedStart(self) -> None:
        """A start with C{--bind} that does not open its ports leaves the mark."""
        self.start()
        self.start("--bind=10.0.0.1", listens=False)
        self.assertTrue(self.start().is_loopback_only)

    def test_noAdviceWithOneAddress(self) -> None:
        """A server on a machine with one private address has no warning about a choice."""
        self.patch(loopback_mark, "read_interfaces", lambda: [Interface("eth0", ip_interface("10.0.0.1/24"))])
        self.assertNotIn("To choose another", "".join(self.start("--client=0.0.0.0").warnings))

    def test_noAdviceWithNamedAddress(self) -> None:
        """A server that serves only one address is not told to choose among the machine's addresses."""
        self.assertNotIn("To choose another", "".join(self.start("--client=172.17.0.1").warnings))

    def test_emptyAddress(self) -> None:
        """An empty address for other agents opens no port."""
        for key in ("advertise_addr", "serf_lan"):
            self.assertTrue(self.is_closed(self.start(f'--hcl={key} = ""')), key)

    def test_addressOfClosedPort(self) -> None:
        """An address for the WAN pool does not open a server that has no such pool."""
        self.assertTrue(self.start("--serf-wan-bind=127.0.0.1", "--serf-wan-port=-1").is_loopback_only)

    def advertised(self, usual: str, *hosts: str) -> str:
        """Return the address that a server with HTTP on these hosts advertises."""
        self.patch(loopback_mark, "_served_hosts", lambda configuration: hosts)
        return loopback_mark._served_address(Mock(advertise_address=usual))

    def test_noPrivateAddress(self) -> None:
        """Without a private address, a server advertises the one address that a listener names, and no wildcard."""
        self.assertEqual(self.advertised("127.0.0.1", "0.0.0.0", "192.0.2.1"), "192.0.2.1")

    def test_listenerWithoutHost(self) -> None:
        """A listener from systemd, which names no host, may cover the usual address."""
        self.assertEqual(self.advertised("10.0.0.1", ""), "10.0.0.1")
