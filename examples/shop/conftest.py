"""Runs the shop's programs in tests."""

import os
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.fixture
def tokens():
    """The token of each program. An open server needs none."""
    return {}


@pytest.fixture
def start(consul_client, tokens):
    """A function that starts a program. The program finds the test's server in CONSUL_HTTP_ADDR."""
    processes = []

    def start(name, *arguments):
        command = [sys.executable, "-u", Path(__file__).with_name(name), *arguments]
        environment = os.environ | {"CONSUL_HTTP_TOKEN": tokens.get(name, "")}
        processes.append(subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        print(process.communicate()[0])
