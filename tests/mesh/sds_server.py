"""
A program that serves certificates by Envoy's secret discovery service.

Arguments: its address, and a JSON object with the C{cert_file} and C{key_file} of each secret.
"""

import json
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any


def main(address: str, secrets: dict[str, dict[str, str]]) -> None:
    """Serve until the process is killed."""
    import grpc
    from envoy.extensions.transport_sockets.tls.v3.secret_pb2 import Secret
    from envoy.service.discovery.v3.discovery_pb2 import DiscoveryRequest, DiscoveryResponse

    def stream_secrets(requests: Iterator[Any], context: object) -> Iterator[Any]:
        for request in requests:
            if not request.response_nonce:
                response = DiscoveryResponse(version_info="1", nonce="1", type_url=request.type_url)
                for name in request.resource_names:
                    chain, key = ({"inline_string": Path(secrets[name][key]).read_text()} for key in _FILES)
                    pair = {"certificate_chain": chain, "private_key": key}
                    response.resources.add().Pack(Secret(name=name, tls_certificate=pair))
                yield response

    method = grpc.stream_stream_rpc_method_handler(
        stream_secrets, DiscoveryRequest.FromString, DiscoveryResponse.SerializeToString
    )
    service = grpc.method_handlers_generic_handler(_SERVICE, {"StreamSecrets": method})
    server = grpc.server(ThreadPoolExecutor(16), [service])
    server.add_insecure_port(address)
    server.start()
    print("listening", flush=True)
    server.wait_for_termination()


_FILES = ("cert_file", "key_file")
_SERVICE = "envoy.service.secret.v3.SecretDiscoveryService"

if __name__ == "__main__":
    main(sys.argv[1], json.loads(sys.argv[2]))
