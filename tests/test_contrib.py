"""The files in C{contrib/} that run agents, as far as they can be checked without systemd, Docker and Kubernetes."""

import json
import os
import re
import subprocess
from pathlib import Path
from typing import Any

import yaml
from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests import slow
from tests.waiting import DEADLINE_SECONDS
from txconsul.configuration import AgentConfiguration, ConfigurationError, agent_flags, load

ROOT = Path(__file__).resolve().parent.parent
CONTRIB = ROOT / "contrib"

#: Stand-ins for the image's programs. txconsul prints its arguments, and a script that would sleep ends.
PROGRAMS = {
    "tini": 'while [ "$1" != -- ]; do shift; done; shift; exec "$@"',
    "txconsul": 'printf "%s\\n" "$@"',
    "sleep": "exit 75",
}


def documents(name: str) -> list[Any]:
    """The documents of a YAML file in C{contrib/}."""
    return list(yaml.safe_load_all((CONTRIB / name).read_text()))


class InstalledConfigurationTests(SynchronousTestCase):
    """The C{agent.hcl} of a new installation. The stage C{installed} runs the script itself."""

    def load(self, *uncommented: str) -> AgentConfiguration:
        """Load the file for an empty data directory, with some settings of its comments."""
        text = (CONTRIB / "agent.hcl").read_text().replace("/var/lib/txconsul", Path(self.mktemp()).as_posix())
        for name in uncommented:
            text = text.replace(f"# {name} =", f"{name} =")
        return load(agent_flags([f"-hcl={text}", "-bind=127.0.0.1"]))

    def test_unedited(self) -> None:
        """The unedited C{agent.hcl} is refused, also for a server, with the error that the install script expects."""
        (expected,) = re.findall(r'output != \*"(.*)"\*', (CONTRIB / "install").read_text())
        for names in ((), ("server",)):
            self.assertIn(expected, str(self.assertRaises(ConfigurationError, self.load, *names)))

    def test_firstServer(self) -> None:
        """The comments of C{agent.hcl} have the settings of a secured cluster's first server."""
        self.assertTrue(self.load("server", "secure").is_secured)


class LoginTests(SynchronousTestCase):
    """C{kubernetes-login.yaml}."""

    def test_namespace(self) -> None:
        """The account, its token and its binding name the same namespace, whichever one kubectl uses."""
        account, secret, _, binding = documents("kubernetes-login.yaml")
        places = (account["metadata"], secret["metadata"], *binding["subjects"])
        self.assertEqual([place.get("namespace") for place in places], ["default"] * 3)


def pod_command(name: str) -> tuple[list[str], str, str]:
    """The command of a pod, and the paths at which it has the invitation and its volume."""
    pod = documents("kubernetes.yaml")[-1]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    (secret,) = pod["volumes"]
    words = container["command"] + container["args"]
    words = [word.replace("$(POD_NAME)", name).replace("$(POD_IP)", "127.0.0.1") for word in words]
    return words, mounts[secret["name"]] + "/invitation", mounts["data"]


def compose_command(name: str) -> tuple[list[str], str, str]:
    """The same for a service of the Compose file."""
    service = documents("compose.yaml")[0]["services"][name]
    assert service["hostname"] == name
    (secret,), (volume,) = service["secrets"], service["volumes"]
    words = [word.replace("$$", "$") for word in service["entrypoint"] + service["command"]]
    return words, f"/run/secrets/{secret}", volume.partition(":")[2]


def run_in_image(directory: Path, command: list[str], **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a command with L{PROGRAMS}, which are written to a directory."""
    if os.name != "posix":
        raise SkipTest("there is no sh")
    directory.mkdir(exist_ok=True)
    for name, text in PROGRAMS.items():
        (directory / name).write_text(f"#!/bin/sh\n{text}\n")
        (directory / name).chmod(0o755)
    variables["PATH"] = f"{directory}:{os.defpath}"
    return subprocess.run(command, env=variables, capture_output=True, text=True, timeout=DEADLINE_SECONDS)


class ImageTests(SynchronousTestCase):
    """The Dockerfile and its entry point."""

    def setUp(self) -> None:
        """Read the instructions of the last stage."""
        self.text = (CONTRIB / "Dockerfile").read_text().replace("\\\n", "")
        stage = self.text.rpartition("\nFROM ")[2]
        self.instructions = [line for line in stage.splitlines() if not line.startswith("#")]
        self.directory = Path(self.mktemp()).absolute()

    def arguments(self, instruction: str) -> list[str]:
        """What follows each use of an instruction."""
        return [line.partition(" ")[2] for line in self.instructions if line.startswith(instruction + " ")]

    def test_copied(self) -> None:
        """What the Dockerfile copies from the checkout exists."""
        lines = [line.split() for line in self.text.splitlines()]
        copied = [name for words in lines if words[:1] == ["COPY"] and words[1][0] != "-" for name in words[1:-1]]
        self.assertIn("setup.cfg", copied)
        self.assertEqual([name for name in copied if not (ROOT / name).exists()], [])

    def test_helmChart(self) -> None:
        """The image has the entry point, programs, user and directories that HashiCorp's chart 1.8.3 uses."""
        self.assertIn("contrib/docker-entrypoint.sh /usr/local/bin/docker-entrypoint.sh", self.arguments("COPY"))
        self.assertEqual([json.loads(text) for text in self.arguments("ENTRYPOINT")], [["docker-entrypoint.sh"]])
        commands = "\n".join(part.strip() for text in self.arguments("RUN") for part in text.split("&&"))
        (working_directory,) = self.arguments("WORKDIR")
        for needed in (
            r"apt-get install .* curl\b",
            r"apt-get install .* tini\b",
            r"ln -s /opt/txconsul/bin/txconsul /bin/consul$",
            r"useradd .*--uid 100 --gid 1000 .*consul$",
            r"install -d -o consul -g consul /consul/data /consul/config$",
            rf"install -d -o txconsul -g txconsul {working_directory}\b",
        ):
            self.assertRegex(commands, re.compile("^" + needed, re.MULTILINE))

    def test_entryPoint(self) -> None:
        """The image's entry point passes its arguments on unchanged, without the program's name."""
        arguments = ["agent", "-hcl=ports { https = 8501 }", "-encrypt", "", "*"]
        for name in ([], ["consul"], ["txconsul"]):
            ended = run_in_image(self.directory, ["sh", str(CONTRIB / "docker-entrypoint.sh"), *name, *arguments])
            self.assertEqual((ended.returncode, ended.stdout.splitlines()), (0, arguments))

    def test_variablesOfConsulsImage(self) -> None:
        """
        The entry point exits with status 1 and names the variable if one is set that only Consul's image supports, such
        as C{CONSUL_LOCAL_CONFIG}.
        """
        for name in ("CONSUL_LOCAL_CONFIG", "CONSUL_BIND_INTERFACE", "CONSUL_CLIENT_INTERFACE"):
            command = ["sh", str(CONTRIB / "docker-entrypoint.sh"), "consul", "agent"]
            ended = run_in_image(self.directory, command, **{name: "x"})
            self.assertEqual((ended.returncode, ended.stdout), (1, ""))
            self.assertIn(name, ended.stderr)


class ServerStartTests(SynchronousTestCase):
    """How the servers of C{kubernetes.yaml} and C{compose.yaml} start."""

    def start(self, command_of, name: str, invitation: str | None, is_secured: bool = False) -> list[str] | None:
        """The flags with which a container starts its agent, or None if it waits."""
        directory = Path(os.path.relpath(self.mktemp()))  # the checkout's path may have a space
        data, file = directory / "data", directory / "invitation"
        (data / "secure").mkdir(parents=True)
        if is_secured:
            (data / "secure" / "ca.pem").touch()
        if invitation is not None:
            file.write_text(invitation)
        words, invitation_path, volume = command_of(name)
        words = [word.replace(invitation_path, str(file)).replace(volume, str(data)) for word in words]
        ended = run_in_image(directory, words, HOSTNAME=name, POD_NAME=name)
        if ended.returncode == 75:
            self.assertIn("Waiting for an invitation", ended.stdout)
            return None
        command, *flags = ended.stdout.splitlines()
        self.assertEqual((ended.returncode, command), (0, "agent"))
        self.assertIn(f"-data-dir={data}", flags)
        return flags

    @slow
    def test_onlyOneFounder(self) -> None:
        """
        Only the first server founds a cluster, and only if the invitation file says C{new-cluster}. With a real
        invitation, all servers join. Otherwise a server without data waits, and one with data starts without either
        flag.
        """
        founds, joins = ["-secure"], ["-invitation-file"]
        table = [  # the file; with an empty volume: the first server, another one; another one with its data
            (None, None, None, []),
            ("", None, None, []),
            ("new-cluster", founds, None, []),
            ("new-cluster\n", founds, None, []),
            ("an-invitation\n", joins, joins, joins),
        ]
        for command_of in (pod_command, compose_command):
            for invitation, *expected in table:
                found = []
                for name, is_secured in (("txconsul-0", False), ("txconsul-1", False), ("txconsul-2", True)):
                    flags = self.start(command_of, name, invitation, is_secured)
                    names = [flag.partition("=")[0] for flag in flags or ()]
                    found.append(flags and [name for name in names if name in founds + joins])
                self.assertEqual(found, expected, (command_of.__name__, invitation))

    def test_ui(self) -> None:
        """The servers serve the UI."""
        for command_of in (pod_command, compose_command):
            self.assertIn("-ui", self.start(command_of, "txconsul-0", "new-cluster"))

    def test_listeners(self) -> None:
        """Both files offer HTTPS and gRPC to other containers, and only that of Kubernetes offers DNS."""
        for command_of, dns in ((pod_command, "0.0.0.0:8600"), (compose_command, "127.0.0.1:8600")):
            one = load(agent_flags([*self.start(command_of, "txconsul-0", "new-cluster"), "-bind=127.0.0.1"]))
            addresses = [*map(str, (*one.https_addresses, *one.grpc_tls_addresses, *one.dns_addresses))]
            self.assertEqual(addresses, ["0.0.0.0:8501", "0.0.0.0:8503", dns])

    def test_settings(self) -> None:
        """
        The flags of the three servers in the Kubernetes and Compose files give a secured configuration that joins all
        three by name and has a C{min_quorum} of 3.
        """
        names = [f"txconsul-{number}" for number in range(3)]
        self.assertEqual(documents("kubernetes.yaml")[-1]["spec"]["replicas"], len(names))
        self.assertEqual(list(documents("compose.yaml")[0]["services"]), names)
        for command_of, suffix in ((pod_command, ".txconsul"), (compose_command, "")):
            for invitation in ("new-cluster", "an-invitation"):
                flags = self.start(command_of, "txconsul-0", invitation)
                configuration = load(agent_flags([*flags, "-bind=127.0.0.1"]))
                self.assertTrue(configuration.is_secured)
                self.assertEqual(configuration.autopilot.min_quorum, len(names))
                self.assertEqual(configuration.retry_join, tuple(name + suffix for name in names))
