"""Sends each request of C{apply}, C{export} and C{undo} to the datacenter that has its object."""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from itertools import batched
from typing import Any, NamedTuple

from txconsul.cli.api_client import APIClient, APIResponse, RequestBody, StatusError

#: The most permissions that an agent checks in one request.
_PERMISSIONS_MAX = 64


class NeededPermission(NamedTuple):
    """A permission, such as C{write} for the C{service} named C{web}."""

    access: str
    resource: str
    name: str = ""

    def __str__(self) -> str:
        return f"{self.resource}:{self.access}" + (f" on {json.dumps(self.name)}" if self.name else "")


class DatacenterClient:
    """
    Makes requests to one datacenter. Its methods raise L{txconsul.cli.api_client.ApiError}.

    @ivar filtered: the paths of the lists that have lacked objects that the token may not read.
    """

    def __init__(self, client: APIClient, name: str = "") -> None:
        """
        Prepare to send requests to one datacenter.

        @param name: of the datacenter; empty for that of the client.
        """
        self._client = client
        self._params = {"dc": name} if name else {}
        self.filtered: set[str] = set()

    def request(
        self, method: str, path: str, body: RequestBody = None, allowed: tuple[int, ...] = (200,), **params: str
    ) -> APIResponse:
        """Make a request."""
        return self._client.call(method, path, self._params | params, body=body, allowed=allowed)

    def read(self, path: str, **params: str) -> Any:
        """Return the current JSON of a path; None if there is no such object."""
        response = self.request("GET", path, None, (200, 404), consistent="", **params)
        if response.headers.get("x-consul-results-filtered-by-acls") == "true":
            self.filtered.add(path)
        if response.status == 404:
            response.read()
            return None
        return response.json()

    def denied(self, permissions: Iterable[NeededPermission]) -> set[NeededPermission]:
        """Return those of some permissions that the token lacks."""
        asked, denied = sorted(set(permissions)), set()
        for batch in batched(asked, _PERMISSIONS_MAX, strict=False):
            body = [{"Access": one.access, "Resource": one.resource, "Segment": one.name} for one in batch]
            answers = self.request("POST", "/v1/internal/acl/authorize", json.dumps(body).encode()).objects()
            denied |= {one for one, answer in zip(batch, answers, strict=True) if not answer["Allow"]}
        return denied


class ClusterClient(NamedTuple):
    """
    The datacenters of a command.

    @ivar local: the agent's datacenter, or that of C{-datacenter}. It has the auth methods and the keys.
    @ivar primary: it has the config entries, policies and roles. The indexes of their copies fail a check-and-set.
    @ivar has_tokens: the local datacenter stores tokens, without which it has no auth methods.
    """

    local: DatacenterClient
    primary: DatacenterClient
    has_acls: bool
    has_tokens: bool = False

    @property
    def is_secondary(self) -> bool:
        """Whether the local datacenter is not the primary one. That is known only with ACLs."""
        return self.has_acls and self.local is not self.primary


def find_datacenters(client: APIClient) -> ClusterClient:
    """
    Ask the agent for the primary datacenter.

    @raise ApiError: it cannot be asked, or does not know the token.
    """
    local = DatacenterClient(client)
    response = local.request("GET", "/v1/acl/replication", None, (200, 401))
    if response.status == 401:  # ACLs are disabled
        response.read()
        return ClusterClient(local, DatacenterClient(client, _primary_without_acls(local)), has_acls=False)
    replication = response.fields()
    local.denied([NeededPermission("read", "acl")])  # otherwise an unknown token would look like a narrow one
    if source := replication.get("SourceDatacenter"):
        return ClusterClient(local, DatacenterClient(client, source), True, replication["ReplicationType"] == "tokens")
    return ClusterClient(local, local, has_acls=True, has_tokens=True)


def _primary_without_acls(local: DatacenterClient) -> str:
    """Return the primary datacenter's name. A client agent may lack that setting, but Consul's servers do not tell."""
    with suppress(StatusError):
        checked = local.request("POST", "/v1/txconsul/config/validate", {"Kind": "mesh"}).fields()
        if name := checked["PrimaryDatacenter"]:
            return str(name)
    return str(local.request("GET", "/v1/agent/self").fields()["Config"].get("PrimaryDatacenter", ""))
