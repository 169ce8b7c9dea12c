"""The files in C{contrib/} that run agents, as far as they can be checked without systemd, Docker and Kubernetes."""

from __future__ import annotations

import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.waiting import DEADLINE_SECONDS
from txconsul.agent.configuration import agent_flags, load

ROOT = Path(__file__).resolve().parent.parent
CONTRIB = ROOT / "contrib"


class ContribTests(SynchronousTestCase):
    """Each file."""

    def test_unit(self) -> None:
        """systemd finds nothing wrong in the units, with a program that exists."""
        if shutil.which("systemd-analyze") is None:
            raise SkipTest("systemd-analyze is not installed")
        unit = Path(self.mktemp()).absolute() / "txconsul.service"
        unit.parent.mkdir()
        text = (CONTRIB / unit.name).read_text()
        self.assertIn("ExecStart=/usr/local/bin/txconsul agent ", text)
        unit.write_text(text.replace("/usr/local/bin/txconsul", sys.executable))
        socket_unit = shutil.copy(CONTRIB / "txconsul.socket", unit.parent)
        ended = subprocess.run(
            ["systemd-analyze", "verify", unit, socket_unit], capture_output=True, text=True, timeout=DEADLINE_SECONDS
        )
        self.assertEqual((ended.returncode, ended.stderr), (0, ""))

    def test_kubernetes(self) -> None:
        """The objects match the API's schemas, without unknown fields."""
        if find_spec("kubernetes_validate") is None:
            raise SkipTest("kubernetes-validate is not installed")
        import kubernetes_validate
        import yaml

        kinds = []
        for described in yaml.safe_load_all((CONTRIB / "kubernetes.yaml").read_text()):
            kubernetes_validate.validate(described, kubernetes_validate.latest_version(), strict=True)
            kinds.append(described["kind"])
            with self.assertRaises(kubernetes_validate.ValidationError):
                wrong = {**described, "spec": {**described["spec"], "unknown": 1}}
                kubernetes_validate.validate(wrong, kubernetes_validate.latest_version(), strict=True)
        self.assertEqual(kinds, ["Service", "PodDisruptionBudget", "StatefulSet"])

    def test_servers(self) -> None:
        """All pods' servers must be there for a new cluster, and they keep their votes when pods are replaced."""
        if find_spec("yaml") is None:
            raise SkipTest("PyYAML is not installed")
        import yaml

        *_, described = yaml.safe_load_all((CONTRIB / "kubernetes.yaml").read_text())
        command, *arguments = described["spec"]["template"]["spec"]["containers"][0]["args"]
        self.assertEqual(command, "agent")
        pod = {"$(POD_NAME)": "txconsul-0", "$(POD_IP)": "127.0.0.1"}
        for name, value in pod.items():
            arguments = [argument.replace(name, value) for argument in arguments]
        configuration = load(agent_flags(arguments))
        count = described["spec"]["replicas"]
        self.assertEqual((configuration.bootstrap_expect, configuration.autopilot.min_quorum), (count, count))
        self.assertEqual(configuration.retry_join, tuple(f"txconsul-{number}.txconsul" for number in range(count)))

    def test_image(self) -> None:
        """What the Dockerfile copies from the checkout exists."""
        lines = [line.split() for line in (CONTRIB / "Dockerfile").read_text().splitlines()]
        copied = [name for words in lines if words[:1] == ["COPY"] and words[1][0] != "-" for name in words[1:-1]]
        self.assertIn("setup.cfg", copied)
        self.assertEqual([name for name in copied if not (ROOT / name).exists()], [])
