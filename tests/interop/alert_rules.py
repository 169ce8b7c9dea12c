"""Evaluates the alert rules of C{contrib} with C{promtool}, which has the code of Prometheus for that."""

import json
from pathlib import Path
from shutil import which
from subprocess import run

from twisted.trial.unittest import SynchronousTestCase

from tests.sources import RULES


def firing(alerts: str, at: str = "20m") -> list[dict[str, object]]:
    """The expectation that exactly these alerts fire."""
    samples = [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts.split()]
    return [{"expr": 'group by (alertname) (ALERTS{alertstate="firing"})', "eval_time": at, "exp_samples": samples}]


def assert_rule_tests_pass(case: SynchronousTestCase, groups: list[dict[str, object]], rules: Path = RULES) -> None:
    """Run tests in the format of promtool. Without that program, the case is skipped."""
    program = which("promtool")
    if program is None:
        case.skipTest("promtool is not installed")
    path = Path(case.mktemp())
    path.write_text(json.dumps({"rule_files": [str(rules)], "evaluation_interval": "1m", "tests": groups}))
    done = run([program, "test", "rules", str(path)], capture_output=True, text=True, check=False)
    case.assertEqual(done.returncode, 0, done.stdout + done.stderr)
