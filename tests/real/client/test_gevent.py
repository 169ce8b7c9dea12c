"""The client in a process that gevent patches after the import of the application, as gunicorn's workers are."""

import subprocess
import sys
from importlib.util import find_spec

from tests.real.process import ProcessTestCase
from tests.waiting import DEADLINE_SECONDS

PROGRAM = """
import asyncio, os, sys
import httpx
from txconsul.client import BlockingClient, Client
from txconsul.client.web.httpx import ConsulTransport

address, mode = sys.argv[1:]
client = BlockingClient(address, environment={})
secure = BlockingClient(address, environment={"CONSUL_HTTP_SSL": "true"})
web = [httpx.Client(transport=ConsulTransport(make_client=lambda: Client(address, environment={}))) for _ in range(2)]
if os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
if mode == "used":  # as in gunicorn's hook post_fork
    client.kv.get("colour")

import gevent.monkey
gevent.monkey.patch_all()

def work(number):
    with client.lock(f"jobs/{number}"):
        return client.kv.put("colour", "blue")

print([job.get() for job in [gevent.spawn(work, number) for number in range(3)]])
for request in (lambda: secure.kv.get("colour"), *(lambda h=h: h.get("http://web.service.consul") for h in web)):
    try:
        request()
    except Exception as error:
        print(error)
print(asyncio._get_running_loop())  # with one, Django refuses all queries
"""


class GeventTests(ProcessTestCase):
    if not find_spec("gevent"):
        skip = "there is no gevent"

    def test_patchedLater(self):
        """
        Clients that were created before gevent patched the process still make requests, attempt TLS and serve httpx
        transports, whether or not they were used before. No asyncio loop appears to be running afterwards.
        """
        self.started()
        for mode in ("unused", "used"):
            command = [sys.executable, "-c", PROGRAM, f"unix://{self.socket_path}", mode]
            done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
            self.assertRegex(
                done.stdout,
                r"^\[True, True, True]\n.*HTTP response to HTTPS client.*\n(.* has no healthy instance\n){2}None\n$",
                done.stderr,
            )
