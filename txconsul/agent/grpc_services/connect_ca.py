"""
C{ConnectCAService}: the root certificates of the mesh, and leaf certificates for clients that make their own keys.

Source: Consul's public protobuf definitions.
"""

from __future__ import annotations

from google.protobuf.message import Message
from twisted.internet.defer import Deferred

from txconsul.agent.grpc_services.broadcast import Broadcast
from txconsul.agent.grpc_services.calls import Request, unary
from txconsul.agent.mesh.blocking_watch import BlockingWatch
from txconsul.api.methods.mesh import ca
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import as_server, call_method
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest
from txconsul.interfaces import ICaller
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.net.grpc.server import ResponseSource, Serve, ServerCall
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.codec.protobuf import build_message, declare_messages
from txconsul.records.mesh.ca import CARoot
from txconsul.records.mesh.certificate_requests import CASignRequest, IndexedCARoots
from txconsul.records.query import Context, QueryOptions

_MESSAGES = declare_messages(
    "hashicorp.consul.connectca",
    """
WatchRootsResponse: 1 active_root_id, 2 trust_domain, 3 roots CARoot*
CARoot: 1 id, 2 name, 3 serial_number uint64, 4 signing_key_id, 5 root_cert, 6 intermediate_certs *, 7 active bool, \
8 rotated_out_at Timestamp
SignRequest: 1 csr
SignResponse: 2 cert_pem
""",
)


class ConnectCAService(Broadcast[bytes]):
    """Its value is the encoded root certificates."""

    def __init__(self, door: ICaller, agent: DoorContext) -> None:
        super().__init__(agent)
        self._door = door
        self._roots: BlockingWatch[IndexedCARoots] | None = None

    def methods(self) -> dict[str, Serve]:
        """The methods, by their paths."""
        return {
            "/hashicorp.consul.connectca.ConnectCAService/WatchRoots": self._watch_roots,
            "/hashicorp.consul.connectca.ConnectCAService/Sign": unary(_MESSAGES["SignRequest"], self._sign),
        }

    async def _sign(self, request: Request, context: Context) -> Message:
        if not request.csr:
            raise BadRequest("CSR is required")
        record = CASignRequest(csr=request.csr, token=context.token)
        certificate = await call_method(self._door.call, ca.sign, record, context)
        return build_message(_MESSAGES["SignResponse"], cert_pem=certificate.cert_pem)

    def _watch_roots(self, body: bytes, stream: ServerCall) -> ResponseSource:
        subscriber = self.subscribe(stream, lambda message: message)
        if self.value is None:  # the query may have ended before this stream came
            self._on_roots()
        return subscriber

    def _follow(self) -> None:
        self._roots = BlockingWatch(self._read_roots, self._on_roots, self.agent.clock)

    def _unfollow(self) -> None:
        watch, self._roots = self._roots, None
        if watch is not None:
            watch.stop()

    def _read_roots(self, index: int) -> Deferred[ReadResponse[IndexedCARoots]]:
        request = DCSpecificRequest(options=QueryOptions(allow_stale=True, min_query_index=index))
        return call_method(self._door.call, ca.roots, request, Context(source="gRPC"))

    def _on_roots(self) -> None:
        if self._roots is None:
            return
        roots, error = self._roots.value, self._roots.error
        if roots is not None:
            response = build_message(
                _MESSAGES["WatchRootsResponse"],
                active_root_id=roots.active_root_id,
                trust_domain=roots.trust_domain,
                roots=[self._root_message(root) for root in roots.roots or ()],
            )
            self.publish(response.SerializeToString())
        elif error is not None:
            self.fail(error)

    def _root_message(self, root: CARoot) -> Message:
        server = as_server(self.agent)  # only the state has the time of the rotation
        stored = root if server is None else server.store.tables.ca_roots.rows.get(root.id, root)
        seconds, nanos = divmod(unpack_time(stored.rotated_out_at), SECOND)
        return build_message(
            _MESSAGES["CARoot"],
            id=root.id,
            name=root.name,
            serial_number=root.serial_number,
            signing_key_id=root.signing_key_id,
            root_cert=root.root_cert,
            intermediate_certs=root.intermediate_certs or (),
            active=root.active,
            rotated_out_at={"seconds": seconds, "nanos": nanos},
        )
