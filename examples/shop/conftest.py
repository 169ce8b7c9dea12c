"""Runs the shop's programs in tests."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.fixture
def start(consul_server):
    """A function that starts a program. The program finds the test's server in CONSUL_HTTP_ADDR."""
    processes = []

    def start(name, *arguments):
        command = [sys.executable, "-u", Path(__file__).with_name(name), *arguments]
        processes.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        print(process.communicate()[0])
