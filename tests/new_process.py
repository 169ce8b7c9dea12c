"""Runs Python code in a process of its own, which has loaded nothing yet."""

import subprocess
import sys
from pathlib import Path

import txconsul


def output_of(code, *arguments):
    """Run code in a new process, and return what it prints."""
    root = Path(txconsul.__file__).parent.parent
    return subprocess.check_output([sys.executable, "-c", code, *arguments], cwd=root, text=True)
