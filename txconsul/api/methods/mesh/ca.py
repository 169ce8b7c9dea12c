"""
ConnectCA and AutoEncrypt: the certificate authority of the service mesh, and the first certificate of a client agent,
which needs none to get it.

Source: Consul's documentation of its certificate authority's HTTP API, and of C{auto_encrypt}.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.basics.caching.entry import CachedType
from txconsul.connect.ca.spiffe import AgentID, GatewayID, ServiceID, trust_domain
from txconsul.door.agent_context import require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rule, call_method, read, server
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, InvalidRequest, NotYetWritten, TxconsulError, Unavailable
from txconsul.language.duration import SECOND
from txconsul.metrics.entrances import cause_of
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.records.mesh.certificate_requests import (
    CASignRequest,
    IndexedCARoots,
    IssuedCert,
    LeafRequest,
    SignedResponse,
)
from txconsul.records.operator.entrances import FAULT, SIGNING
from txconsul.records.query import Context
from txconsul.records.raft.log import NO_TIME
from txconsul.state.db.watches import table
from txconsul.state.schema.names import ROOTS

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store


class ConnectDisabled(InvalidRequest):
    """C{connect.enabled} is false."""

    text = "Connect must be enabled in order to use this endpoint"


class NotInitialized(InvalidRequest):
    """The certificate authority of this datacenter is not initialized, or not yet."""

    text = "CA is uninitialized and unable to sign certificates yet"


class NotPrimaryDatacenter(InvalidRequest):
    """Only the primary datacenter signs intermediate certificates."""

    text = "not the primary datacenter"


class SigningTooOften(Unavailable):
    """C{csr_max_per_second} is exceeded. Agents match this message, and retry."""

    is_limit = True
    text = "Rate limit reached, try again later"


class StateReadOnly(BadRequest):
    """The state of a provider cannot be changed by the configuration."""

    text = "CA Provider State is read-only"


@read(
    "ConnectCA.Roots",
    DCSpecificRequest,
    lambda request: (table("connect-ca-roots"), table("connect-ca-config")),
    checks_token=False,
    cached_as=CachedType("connect-ca-root", by_token=False, pause_seconds_max=5.0),  # a new primary relies on it
    reply=IndexedCARoots,
)
def roots(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> tuple[int, IndexedCARoots]:
    """The root certificates to trust, without any secrets of their provider."""
    tables = store.tables
    configuration = tables.ca_config.rows.get("")
    if configuration is None or not tables.ca_roots.rows:
        raise NotYetWritten("CA has not finished initializing")
    stored = [root for _, root in sorted(tables.ca_roots.rows.items())]
    public_roots = tuple([replace(root, rotated_out_at=NO_TIME, signing_cert="", signing_key="") for root in stored])
    active = next((root.id for root in public_roots if root.active), "")
    index = max(tables.index(ROOTS), configuration.modify_index)
    return index, IndexedCARoots(
        active_root_id=active, roots=public_roots, trust_domain=trust_domain(configuration.cluster_id)
    )


@server("ConnectCA.ConfigurationGet", DCSpecificRequest, Rule.READ, reply=CAConfiguration)
def configuration(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> CAConfiguration:
    """
    The configuration of the certificate authority. It may contain a private key, so reading it needs the permission to
    write.
    """
    authorizer.require("write", "operator")
    tables = server.store.tables
    if not tables.ca_roots.rows or server.authority.is_configuring:
        raise NotYetWritten("CA has not finished initializing")
    return tables.ca_config.rows[""]


@server("ConnectCA.ConfigurationSet", CARequest, Rule.WRITE)
def set_configuration(server: ServerContext, request: CARequest, authorizer: Authorizer) -> Deferred[None]:
    """Change the configuration of the authority; see L{MeshAuthority.configure}."""
    authorizer.require("write", "operator")
    requested = request.config or CAConfiguration()
    if server.authority.could_disclose_file(requested):
        authorizer.require_write_to("change a login to Vault that sends a file, unless servers have token_dirs", "acl")
    return server.authority.configure(requested)


@server("ConnectCA.Sign", CASignRequest, Rule.WRITE, reply=IssuedCert)
async def sign(server: ServerContext, request: CASignRequest, authorizer: Authorizer) -> IssuedCert:
    """Sign a leaf certificate for a service, an agent or a gateway."""
    subject = await server.authority.parse_request(request.csr)
    id = subject.id
    if isinstance(id, ServiceID):
        authorizer.require("write", "service", id.service)
    elif isinstance(id, AgentID):
        authorizer.require("write", "node", id.node)
    elif isinstance(id, GatewayID):
        authorizer.require("write", "mesh")
    else:
        authorizer.require("write", "acl")
    return await server.metrics.entrances[SIGNING].track(server.authority.sign(subject), _cause_of_signing)


def _cause_of_signing(error: TxconsulError) -> str:
    """Return why a signature has failed. The request is valid, so the caller has made no mistake."""
    return FAULT if isinstance(error, InvalidRequest) else cause_of(error)


@server("ConnectCA.SignIntermediate", CASignRequest, Rule.WRITE, reply=str)
def sign_intermediate(server: ServerContext, request: CASignRequest, authorizer: Authorizer) -> Deferred[str]:
    """Sign the intermediate certificate of a secondary datacenter, whose leader requests it."""
    if server.primary:
        raise NotPrimaryDatacenter()
    authorizer.require("write", "operator")
    return Deferred.fromCoroutine(server.authority.sign_intermediate(request.csr))


@server("ConnectCA.Leaf", LeafRequest, Rule.AGENT)
def leaf(
    server: DoorContext, request: LeafRequest, authorizer: Authorizer
) -> ReadResponse[IssuedCert] | Deferred[ReadResponse[IssuedCert]]:
    """
    A service's certificate, with its key. The agent may have it already, and the token may have lost its permission
    since; so the permission is checked here, too.
    """
    if not request.service:
        raise InvalidRequest("URI must be either service, agent, server, or kind")
    authorizer.require("write", "service", request.service)
    if request.proxy_id:
        server.agent.builtin_proxy_runs(request.proxy_id, request.service, request.token)
    leaves, options = (
        require_part(server.agent.leaves, "This server holds no certificates of services"),
        request.options,
    )
    seconds = min(options.max_query_time / SECOND, server.max_query_time)
    return leaves.of_service(request.service, request.token, options.min_query_index, seconds)


# ---- the first certificate of an agent ----


@server("AutoEncrypt.Sign", CASignRequest, Rule.AGENT)
async def sign_agent_certificate(server: DoorContext, request: CASignRequest, authorizer: Authorizer) -> SignedResponse:
    """Sign a client agent's first certificate for C{auto_encrypt}, and return it with the roots to trust."""
    if server.agent.introduction is None:
        raise InvalidRequest("AutoEncrypt.AllowTLS must be enabled in order to use this endpoint")
    if request.datacenter != server.status.datacenter:
        raise InvalidRequest(
            f"mismatched datacenter (client_dc='{request.datacenter}' server_dc='{server.status.datacenter}');"
            " check client has same datacenter set as servers"
        )
    context = Context(token=request.token)
    roots_request = DCSpecificRequest(datacenter=request.datacenter)
    roots_response = await call_method(server.ask, roots, roots_request, context)
    certificate = await call_method(server.ask, sign, request, context)
    introduction = server.agent.introduction()
    return SignedResponse(
        connect_ca_roots=roots_response.value,
        issued_cert=certificate,
        manual_ca_roots=introduction.authorities,
        verify_server_hostname=introduction.verify_server_hostname,
    )
