"""Gives each route an example and its permission, by sending a sample of the tests to a server in memory."""

import json
import re
import shlex
from typing import Any

from http_reference.permissions import CANDIDATES, Permissions, rules_for
from http_reference.schemas import JSON
from tests.api.http.route_samples import SAMPLES, Request, Sample, path
from tests.api.http.sample_server import SECURED_SAMPLES, SINGLE_SERVER_SAMPLES, SampleServer
from txconsul.net.http_client.response import Response

#: What an example shows of a list, an object, a string and a text.
_ITEMS_MAX, _FIELDS_MAX, _CHARACTERS_MAX, _TEXT_MAX = 2, 30, 70, 500


def operation_of(document: JSON, sample: Sample) -> JSON:
    """Return the operation whose path has the most characters in common with a sample."""
    verb, target = sample.method.lower(), path(sample.target).partition("?")[0]
    matching: dict[int, JSON] = {
        len(re.sub(r"\{\w+\}", "", template)): verbs[verb]
        for template, verbs in document["paths"].items()
        if verb in verbs and re.fullmatch(re.sub(r"\{\w+\}", ".*", template), target)
    }
    return matching[max(matching)]


def add_examples(document: JSON) -> JSON:
    """Add C{x-example} and C{x-permissions} to each operation. A sample that succeeds is preferred."""
    samples = [one for one in (*SINGLE_SERVER_SAMPLES, *SAMPLES) if one.status != 405]
    samples.sort(key=lambda one: (one.status != 200, one.target == "agent/leave"))
    for is_secured in (True, False):
        trial = _Trial(SampleServer(is_secured=is_secured))
        try:
            for sample in SECURED_SAMPLES if is_secured else samples:
                if "x-example" not in (operation := operation_of(document, sample)):
                    request = trial.server.prepare(sample)
                    permissions, response = trial.find_permissions(request)
                    operation["x-permissions"] = list(permissions)
                    operation["x-example"] = f"$ {_command(request)}\n{_output(response)}".rstrip()
        finally:
            trial.server.cluster.stop()
    return document


class _Trial:
    """Sends a request with one token after the other. That works for writes too, since a refused one has no effect."""

    def __init__(self, server: SampleServer) -> None:
        self.server = server
        self._tokens: dict[Permissions, str] = {}

    def find_permissions(self, request: Request) -> tuple[Permissions, Response | None]:
        """Return the least permissions for the whole response, and that response; None for an endless one."""
        try:
            whole = self.server.send(request) if request[0] == "GET" else None
        except TimeoutError:
            whole = None
        for permissions in CANDIDATES:
            try:
                response = self.server.send(request, self._token(permissions))
            except TimeoutError:
                return permissions, None
            if not _is_denied(response) and not (whole and _has_less(response, whole)):
                return permissions, response
        raise ValueError(f"no two permissions are enough for {request}: {response.status} {response.text[:200]}")

    def _token(self, permissions: Permissions) -> str:
        if permissions not in self._tokens:
            policy = {"Name": f"example-{len(self._tokens)}"}
            self.server.send(("PUT", "acl/policy", {**policy, "Rules": rules_for(permissions)}))
            self._tokens[permissions] = self.server.send(("PUT", "acl/token", {"Policies": [policy]})).json()[
                "SecretID"
            ]
        return self._tokens[permissions]


def _is_denied(response: Response) -> bool:
    """Return whether a permission is missing. A second bootstrap, for example, is refused for another reason."""
    is_refused = response.status != 200 and re.search(rb"lacks permission|Permission denied(?!:)", response.body)
    return bool(is_refused) or "x-consul-results-filtered-by-acls" in response.headers


def _has_less(response: Response, whole: Response) -> bool:
    """Return whether a response lacks results without saying so."""
    return response.status != whole.status or 2 * len(response.body) < len(whole.body)


def _command(request: Request) -> str:
    method, target, body = request
    options = [*["-X", method] * (method != "GET"), *["-d", body] * bool(body)]
    return shlex.join(["curl", *options, f"localhost:8500{target}"])


def _output(response: Response | None) -> str:
    if response is None:
        return "(a stream that goes on until you end it)"
    media = response.headers.get("content-type", "text/plain")
    if media.startswith("application/json") and response.body:
        text = json.dumps(_shorten(response.json()), indent=2)
    elif media.startswith(("text/", "application/x-ndjson")) or not response.body:
        text = response.text[:_TEXT_MAX] + "..." * (len(response.text) > _TEXT_MAX)
    else:
        text = f"({len(response.body):,} bytes of {media})"
    return text if response.status == 200 else f"(status {response.status}) {text}"


def _shorten(value: Any) -> Any:
    if isinstance(value, list):
        return [*map(_shorten, value[:_ITEMS_MAX]), *["..."] * (len(value) > _ITEMS_MAX)]
    if isinstance(value, dict):
        fields = {name: _shorten(item) for name, item in [*value.items()][:_FIELDS_MAX]}
        return fields | ({"...": "..."} if len(value) > _FIELDS_MAX else {})
    return f"{value[:_CHARACTERS_MAX]}..." if isinstance(value, str) and len(value) > _CHARACTERS_MAX else value
