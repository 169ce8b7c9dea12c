"""One run of a scenario: start its agents, take its steps, and collect their results."""

import json
import re
import shutil
import subprocess
import time
from base64 import b64decode
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from tests.conformance import dns_client
from tests.conformance.agents import ENVIRONMENT, HOST, PAUSE_SECONDS, Program, ScenarioAgent, make_agents
from tests.conformance.placeholders import Placeholders, replace_printed_indexes
from tests.conformance.scenario import Result, Scenario, Step, fill

#: The headers whose values are compared.
HEADERS = (
    "Content-Type",
    "X-Consul-KnownLeader",
    "X-Consul-Effective-Consistency",
    "X-Consul-Default-Acl-Policy",
    "X-Cache",
    "X-Consul-Translate-Addresses",
    "X-Consul-Query-Backend",
    "X-Consul-Results-Filtered-By-Acls",
    "Content-Encoding",
    "Allow",
    "Location",
    "X-Content-Type-Options",
    "X-Custom",
    "Access-Control-Allow-Origin",
)
#: The headers of which only the presence is compared.
PRESENCE = ("X-Consul-Index", "X-Consul-LastContact", "Age", "X-Consul-ContentHash", "X-Consul-Reason", "Retry-After")
#: The time that a request in the background gets to reach its agent.
SEND_SECONDS = 0.15


def converse(scenario: Scenario, program: Program, keep: Path | None = None) -> list[Result]:
    """Run a scenario, and return a result for each step. C{keep} gets a copy of the agents' logs and data."""
    with TemporaryDirectory(prefix="conform-", ignore_cleanup_errors=True) as folder:
        try:
            return _Conversation(scenario, program, Path(folder)).run()
        finally:
            if keep:
                shutil.copytree(folder, (keep / scenario.name).with_suffix(""), dirs_exist_ok=True)


class _Conversation:
    """The agents of a run, and what its steps have saved."""

    def __init__(self, scenario: Scenario, program: Program, folder: Path) -> None:
        self._scenario = scenario
        self._program = program
        self._folder = folder
        self._agents = agents = make_agents(scenario, program, folder)
        ports = {f"{name}.{kind}": port for name in agents for kind, port in agents[name].ports.items()}
        self._placeholders = Placeholders(str(folder), ports)
        self._variables: dict[str, Any] = ports | {f"{name}.dir": folder for name in agents}
        self._bodies: dict[str, bytes] = {}
        self._background: dict[str, Future[Result]] = {}
        self._threads = ThreadPoolExecutor(16)

    def run(self) -> list[Result]:
        first = [self._agents[name] for name, given in self._scenario.agents.items() if not given.get("_delayed")]
        try:
            for agent in first:
                agent.start()
            for agent in first:
                agent.wait_until_ready()
            return [self._placeholders.replace(self._result_of(step)) for step in self._scenario.steps]
        finally:
            self._threads.shutdown(wait=False, cancel_futures=True)
            for agent in self._agents.values():
                agent.stop(kill=True)

    def _result_of(self, step: Step) -> Result:
        try:
            return self._take(fill(step, self._variables))
        except Exception as error:
            # The comparison reports it, and the later steps still run.
            return {"error": f"{type(error).__name__}: {error}"}

    def _take(self, step: Step) -> Result:
        match step:
            case {"sleep": seconds}:
                time.sleep(seconds)
            case {"join": name}:
                return self._background.pop(name).result(120)
            case {"start": name}:
                self._agents[name].start()
                if not step.get("no_wait"):
                    self._agents[name].wait_until_ready()
            case {"stop": name}:
                self._agents[name].stop(step.get("kill", False))
            case {"check": expression}:
                return {"check": _evaluate(expression, self._variables.copy())}
            case {"file": file}:
                (self._folder / file["name"]).write_text(file["text"])
            case {"background": name}:
                self._background[name] = self._threads.submit(self._ask, step)
                time.sleep(SEND_SECONDS)
            case _:
                return self._ask(step)
        return {}

    def _ask(self, step: Step) -> Result:
        """Send the request of a step, and repeat it until its conditions hold or its time is over."""
        agent = self._agents[step.get("on", next(iter(self._agents)))]
        send = self._dns if "dns" in step else self._command if "cli" in step else self._http
        if "until" not in step:
            return send(agent, step)[0]
        deadline = time.monotonic() + step.get("timeout", 15)
        while True:
            try:
                result, content = send(agent, step)
                if all(_holds(*one, result, content) for one in step["until"].items()) or time.monotonic() > deadline:
                    return result
            except OSError, HTTPException:
                if time.monotonic() > deadline:
                    raise
            time.sleep(PAUSE_SECONDS)

    def _body(self, step: Step) -> bytes | None:
        match step:
            case {"json": value}:
                return json.dumps(value).encode()
            case {"body": text}:
                return str(text).encode()
            case {"body_base64": text}:
                return b64decode(text)
            case {"body_size": size}:
                return b"x" * size
            case {"body_saved": name}:
                return self._bodies[name]
        return None

    def _http(self, agent: ScenarioAgent, step: Step) -> tuple[Result, Any]:
        method, _, path = step["do"].partition(" ")
        sent, began = self._body(step), time.monotonic()
        status, headers, body = agent.request(method, path, sent, step.get("headers") or {}, step.get("timeout", 60))
        seconds = time.monotonic() - began
        content = _decode(body)
        compared = {name: headers[name] for name in HEADERS if name in headers}
        compared |= {name: "<present>" for name in PRESENCE if name in headers}
        result = {"status": status, "headers": compared, "body": content}
        if "waited" in step:
            least, most = step["waited"]
            result["waited"] = least <= seconds <= most
        if "save_body" in step:
            self._bodies[step["save_body"]] = body
        for name, pointer in step.get("save", {}).items():
            self._variables[name] = _value_at(content, pointer)
        for name, header in step.get("save_header", {}).items():
            self._variables[name] = headers[header]
        return result, content

    def _command(self, agent: ScenarioAgent, step: Step) -> tuple[Result, Any]:
        done = subprocess.run(
            [self._program.path, *step["cli"]],
            input=step.get("stdin", ""),
            env={**ENVIRONMENT, "CONSUL_HTTP_ADDR": f"{HOST}:{agent.ports['http']}", **step.get("env", {})},
            cwd=self._folder,
            timeout=step.get("timeout", 30),
            capture_output=True,
            text=True,
        )
        output, errors = done.stdout, done.stderr
        for pattern in step.get("mask", []):
            output, errors = (re.sub(pattern, "<masked>", text, flags=re.M) for text in (output, errors))
        for name, pattern in step.get("save", {}).items():
            self._variables[name] = re.search(pattern, done.stdout, re.M)[1]
        if not step.get("exact"):
            content = _decode(output.encode())
            output = content if isinstance(content, dict | list) else replace_printed_indexes(output)
        return {"exit": done.returncode, "stdout": output, "stderr": errors}, _decode(done.stdout.encode())

    def _dns(self, agent: ScenarioAgent, step: Step) -> tuple[Result, Any]:
        name, _, kind = step["dns"].partition(" ")
        address = (HOST, agent.ports["dns"])
        result = dns_client.query(address, name, kind or "A", step.get("tcp", False), step.get("edns", 0))
        return result, result


def _decode(data: bytes) -> Any:
    """Return data as JSON, or else as text, or else its size."""
    with suppress(ValueError):
        return json.loads(data)
    with suppress(UnicodeDecodeError):
        return data.decode()
    return {"base64_bytes": len(data)}


def _value_at(content: Any, pointer: str) -> Any:
    for part in filter(None, pointer.split("/")):
        content = content[int(part) if isinstance(content, list) else part]
    return content


def _holds(key: str, wanted: Any, result: Result, content: Any) -> bool:
    """Return whether one condition of C{until} holds."""
    if key == "status":
        return result.get("status") == wanted
    try:
        value = len(_value_at(content, key[:-1])) if key.endswith("#") else _value_at(content, key)
    except LookupError, TypeError, ValueError:
        return False
    if isinstance(wanted, str) and wanted.startswith("~"):
        return bool(re.search(wanted[1:], str(value)))
    return value == wanted


def _evaluate(expression: str, variables: dict[str, Any]) -> bool:
    numbers = {name: int(value) for name, value in variables.items() if re.fullmatch(r"-?\d+", str(value))}
    return bool(eval(expression, {"__builtins__": {"len": len, "abs": abs, "int": int}}, variables | numbers))
