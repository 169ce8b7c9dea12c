"""The examples in docs/extending and their tests, saved and run as a reader would."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests import ROOT
from tests.extending_page import PAGES, examples
from tests.real.process import own_address
from tests.waiting import DEADLINE_SECONDS


def files_of(page: Path) -> dict[str, str]:
    """Return a page's blocks of Python that begin with the name of a file, by that name."""
    return {match[1]: code for code in examples(page.stem) if (match := re.match(r"# (\S+\.py)\n", code))}


class ExamplesTests(SynchronousTestCase):
    def test_pagesPassTheirTests(self) -> None:
        """
        Every page in C{docs/extending} that has an example also has a test, and those tests pass when the page's files
        are saved and run.
        """
        if shutil.which("openssl") is None:
            raise SkipTest("needs openssl")
        directory = Path(self.mktemp()).absolute()
        (directory / "twisted" / "plugins").mkdir(parents=True)
        modules = []
        for page in sorted(PAGES.glob("*.md")):
            files, host = files_of(page), own_address()[0]
            for name, code in files.items():
                (directory / name).write_text(code.replace("127.0.0.1", host))
            for command in re.findall(r"^\$ (openssl req .*)", page.read_text(), re.MULTILINE):
                subprocess.run(command, shell=True, cwd=directory, check=True, capture_output=True)
            tests = [Path(name).stem for name in files if name.startswith("test_")]
            self.assertTrue(tests or not examples(page.stem), f"{page.name} has no test")
            modules += tests
        path = os.pathsep.join(map(str, (ROOT, ROOT / "examples" / "txconsul-example")))
        result = subprocess.run(
            [sys.executable, "-m", "twisted.trial", *modules],
            cwd=directory,
            env={**os.environ, "PYTHONPATH": path},
            capture_output=True,
            text=True,
            timeout=DEADLINE_SECONDS,
        )
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
        self.assertEqual(re.findall(r"^test_\w+$", result.stdout, re.MULTILINE), modules)
