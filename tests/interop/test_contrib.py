"""The files in C{contrib/}, checked by systemd and with the schemas of Kubernetes."""

import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.sources import CONTRIB
from tests.waiting import DEADLINE_SECONDS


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
