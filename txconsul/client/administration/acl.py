"""Access control: tokens, policies, roles and logins."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import cast

import msgspec

from txconsul.client.administration.objects import APIObject, decode, decode_list, encode
from txconsul.client.connection import Connection
from txconsul.client.errors import Refused
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.reads import ResultList, cas_params, datacenter_params
from txconsul.errors import is_missing_token
from txconsul.records.codec.apipath import api_path


class LinkInfo(APIObject):
    """A reference to a policy or a role. A new one needs only the name or the ID."""

    name: str = ""
    id: str = ""


class ServiceIdentityInfo(APIObject):
    """The permissions that a service of the mesh needs. Without C{datacenters}, they apply in all."""

    service_name: str
    datacenters: list[str] = []


class NodeIdentityInfo(APIObject):
    """The permissions that the agent of a node needs."""

    node_name: str
    datacenter: str


class PolicyInfo(APIObject):
    """
    A policy.

    @ivar rules: None in the result of C{get_all}.
    @ivar datacenters: where it applies; empty for all.
    """

    id: str
    name: str
    rules: str | None = None
    description: str = ""
    datacenters: list[str] = []
    modify_index: int = 0


class RoleInfo(APIObject):
    """A role: policies and identities that tokens can share."""

    id: str
    name: str
    description: str = ""
    policies: list[LinkInfo] = []
    service_identities: list[ServiceIdentityInfo] = []
    node_identities: list[NodeIdentityInfo] = []
    modify_index: int = 0


class TokenInfo(APIObject):
    """
    A token. Its C{repr} does not show the secret.

    @ivar id: the accessor ID.
    @ivar secret_id: for C{Client(token=...)}.
    @ivar local: whether it is valid only in its datacenter.
    @ivar expiration_time: as in RFC 3339; empty if it does not expire.
    """

    id: str = msgspec.field(name="AccessorID")
    secret_id: str = ""
    description: str = ""
    policies: list[LinkInfo] = []
    roles: list[LinkInfo] = []
    service_identities: list[ServiceIdentityInfo] = []
    node_identities: list[NodeIdentityInfo] = []
    local: bool = False
    auth_method: str = ""
    expiration_time: str = ""
    modify_index: int = 0

    def __repr__(self) -> str:
        return APIObject.__repr__(msgspec.structs.replace(self, secret_id="<hidden>"))


class ACLObjectsAPI[Info: TokenInfo | PolicyInfo | RoleInfo, Mode = Asynchronous](Part[Mode]):
    """What tokens, policies and roles have in common. C{datacenter} replaces that of the client."""

    _kind: type[Info]
    _path: str
    _list_path: str

    @operation
    async def get(self, id: str, *, datacenter: str = "") -> Info | None:
        """Read the object with this ID, or return None if there is none."""
        return await self._read(self._path_of(id), datacenter)

    @operation
    async def get_all(self, *, datacenter: str = "") -> ResultList[Info]:
        """List the objects that the token may read."""
        response = await self._connection.request("GET", self._list_path, datacenter_params(datacenter))
        return decode_list(response, self._convert)

    @operation
    async def update(self, changed: Info, *, datacenter: str = "") -> Info:
        """
        Write an object that was read and changed, and return it as it is stored. C{changed} gets the new
        C{modify_index}, so that it can be written again. With a C{modify_index} of 0, any version is replaced.

        @raise Refused: with status 409, if the stored object has changed since it was read.
        @raise ValueError: it is a policy from L{get_all}, which would lose its rules.
        """
        if not isinstance(changed, self._kind):
            raise TypeError(f"update(): argument 'changed' must be {self._kind.__name__}, not {type(changed).__name__}")
        if isinstance(changed, PolicyInfo) and changed.rules is None:
            raise ValueError(f"policy {changed.name!r} would lose its rules: read it with get(), not get_all()")
        path = self._path_of(changed.id)
        cas = await self._index_at_owner(changed, datacenter) if changed.modify_index else None
        stored = await self._write(path, changed, datacenter, cas)
        if cas is not None:
            changed.modify_index = stored.modify_index
            changed.other = changed.other | {"Hash": stored.other.get("Hash")}
        return stored

    async def _index_at_owner(self, seen: Info, datacenter: str) -> int:
        """
        Return the index that an object has in the datacenter that owns it. Its copies have other indexes.

        @raise Refused: it is no longer the version that was read. Agents of Consul and of 0.17.0 would not notice that.
        """
        path, primary = self._path_of(seen.id), ""
        if not (isinstance(seen, TokenInfo) and seen.local):
            response = await self._connection.request("GET", "/v1/acl/replication", datacenter_params(datacenter))
            primary = decode(response, lambda status: status.get("SourceDatacenter", ""))
        current = await self._read(path, primary or datacenter)
        if current is None:
            raise Refused(409, "The ACL object has changed since it was read: it does not exist")
        if _is_version_of(seen, current):
            return current.modify_index
        copy = await self._read(path, datacenter) if primary else None
        if copy is not None and _is_version_of(seen, copy) and _content(copy) == _content(current):
            return current.modify_index
        place = f" in the primary datacenter, {primary}" if primary else ""
        raise Refused(409, f"The ACL object has changed since it was read: read it again{place}")

    @operation
    async def delete(self, id: str, *, cas: int | None = None, datacenter: str = "") -> None:
        """
        Delete the object with this ID. Without C{cas}, it is no error if there is none.

        @param cas: the C{modify_index} that it must have: that of the primary datacenter, unless it is a local token.
        @raise Refused: with status 409, if it has another one.
        """
        path = self._path_of(id)
        try:
            await self._connection.request("DELETE", path, datacenter_params(datacenter) | cas_params(cas))
        except Refused as error:
            # The status is also 404 if the caller's own token is unknown. A read tells the difference.
            if error.status != 404 or await self._read(path, datacenter) is not None:
                raise

    def _path_of(self, id: str) -> str:
        if not id:
            raise ValueError("the ID is empty")
        return api_path(self._path, id)

    def _convert(self, fields: dict[str, object]) -> Info:
        return cast("Info", self._kind._from_json(fields))

    async def _read(self, path: str, datacenter: str) -> Info | None:
        try:
            response = await self._connection.request("GET", path, datacenter_params(datacenter), allowed=(404,))
        except Refused as error:
            if self._kind is TokenInfo and error.status == 403 and is_missing_token(error):
                return None
            raise
        return None if response.status == 404 else decode(response, self._convert)

    async def _write(self, path: str, value: APIObject, datacenter: str, cas: int | None = None) -> Info:
        params = datacenter_params(datacenter) | cas_params(cas)
        return decode(await self._connection.request("PUT", path, params, encode(value)), self._convert)


def _is_version_of(seen: TokenInfo | PolicyInfo | RoleInfo, stored: TokenInfo | PolicyInfo | RoleInfo) -> bool:
    """Return whether an object was read from a stored version. The index alone may be another datacenter's."""
    return seen.modify_index == stored.modify_index and seen.other.get("Hash") in (None, stored.other.get("Hash"))


def _content(info: TokenInfo | PolicyInfo | RoleInfo) -> APIObject:
    """Return an object without the indexes, which each datacenter has for itself."""
    return msgspec.structs.replace(info, modify_index=0, other=info.other | {"CreateIndex": 0})


class PolicyAPI[Mode = Asynchronous](ACLObjectsAPI[PolicyInfo, Mode]):
    """Reads and writes policies."""

    _kind, _path, _list_path = PolicyInfo, "/v1/acl/policy", "/v1/acl/policies"

    @operation
    async def create(
        self, name: str, rules: str, *, description: str = "", datacenters: Sequence[str] = (), datacenter: str = ""
    ) -> PolicyInfo:
        """
        Create a policy.

        @param rules: in HCL or JSON.
        @param datacenters: where it applies; by default in all.
        """
        return await self._write(self._path, PolicyInfo("", name, rules, description, list(datacenters)), datacenter)

    @operation
    async def find(self, name: str, *, datacenter: str = "") -> PolicyInfo | None:
        """Read the policy with this name, or return None if there is none."""
        return await self._read(api_path(self._path, "name", name), datacenter)


class RoleAPI[Mode = Asynchronous](ACLObjectsAPI[RoleInfo, Mode]):
    """Reads and writes roles."""

    _kind, _path, _list_path = RoleInfo, "/v1/acl/role", "/v1/acl/roles"

    @operation
    async def create(
        self,
        name: str,
        *,
        description: str = "",
        policies: Sequence[str] = (),
        service_identities: Sequence[str | ServiceIdentityInfo] = (),
        node_identities: Sequence[NodeIdentityInfo] = (),
        other: Mapping[str, object] | None = None,
        datacenter: str = "",
    ) -> RoleInfo:
        """Create a role. See L{TokenAPI.create} for the parameters."""
        role = RoleInfo("", name, description, other=dict(other or {}))
        _grant(role, policies, service_identities, node_identities)
        return await self._write(self._path, role, datacenter)

    @operation
    async def find(self, name: str, *, datacenter: str = "") -> RoleInfo | None:
        """Read the role with this name, or return None if there is none."""
        return await self._read(api_path(self._path, "name", name), datacenter)


class TokenAPI[Mode = Asynchronous](ACLObjectsAPI[TokenInfo, Mode]):
    """Reads and writes tokens, by their accessor IDs."""

    _kind, _path, _list_path = TokenInfo, "/v1/acl/token", "/v1/acl/tokens"

    @operation
    async def create(
        self,
        description: str = "",
        *,
        policies: Sequence[str] = (),
        roles: Sequence[str] = (),
        service_identities: Sequence[str | ServiceIdentityInfo] = (),
        node_identities: Sequence[NodeIdentityInfo] = (),
        local: bool = False,
        ttl: float | None = None,
        other: Mapping[str, object] | None = None,
        datacenter: str = "",
    ) -> TokenInfo:
        """
        Create a token.

        @param policies: their names, like C{roles}.
        @param service_identities: the name of a service is enough.
        @param local: whether it is valid only in this datacenter.
        @param ttl: seconds after which it expires.
        @param other: more fields as in the HTTP API, such as C{TemplatedPolicies}.
        """
        links = [LinkInfo(name) for name in roles]
        token = TokenInfo("", description=description, roles=links, local=local, other=dict(other or {}))
        _grant(token, policies, service_identities, node_identities)
        if ttl is not None:
            if not 0 < ttl < math.inf:  # with 0, the token would never expire
                raise ValueError(f"ttl must be a number of seconds above 0, or None, not {ttl}")
            token.other["ExpirationTTL"] = f"{math.ceil(ttl * 1000)}ms"
        return await self._write(self._path, token, datacenter)

    @operation
    async def get_self(self) -> TokenInfo:
        """Read the token of this client. That needs no permission."""
        return decode(await self._connection.request("GET", "/v1/acl/token/self"), self._convert)


def _grant(
    holder: TokenInfo | RoleInfo,
    policies: Sequence[str],
    services: Sequence[str | ServiceIdentityInfo],
    nodes: Sequence[NodeIdentityInfo],
) -> None:
    holder.policies = [LinkInfo(name) for name in policies]
    holder.service_identities = [ServiceIdentityInfo(item) if isinstance(item, str) else item for item in services]
    holder.node_identities = list(nodes)


class AccessControlAPI[Mode = Asynchronous](Part[Mode]):
    """Logs in and out, and has the parts C{tokens}, C{policies} and C{roles}."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self.tokens: TokenAPI[Mode] = TokenAPI(connection)
        self.policies: PolicyAPI[Mode] = PolicyAPI(connection)
        self.roles: RoleAPI[Mode] = RoleAPI(connection)

    @operation
    async def login(self, auth_method: str, bearer_token: str, *, meta: Mapping[str, str] | None = None) -> TokenInfo:
        """Exchange a credential, such as a JWT, for a token. Give its C{secret_id} to a new client."""
        body = encode({"AuthMethod": auth_method, "BearerToken": bearer_token, "Meta": dict(meta or {})})
        return decode(await self._connection.request("POST", "/v1/acl/login", body=body), TokenInfo._from_json)

    @operation
    async def logout(self) -> None:
        """Delete the token of this client, which must be from a login."""
        await self._connection.request("POST", "/v1/acl/logout")
