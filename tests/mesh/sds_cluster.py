"""Starts L{tests.mesh.sds_server} for a test."""

import json
import sys
from importlib.util import find_spec
from unittest import SkipTest

from tests.mesh import sds_server
from tests.mesh.harness import MeshTestCase, new_address


def start_sds_server(test: MeshTestCase, secrets: dict[str, dict[str, str]]) -> str:
    """Serve these certificates. @return: the JSON of the cluster C{sds} for Envoy's bootstrap."""
    if find_spec("grpc") is None:
        raise SkipTest("grpcio is not installed")
    sds = new_address()
    server = test.cluster.start_program("sds", sys.executable, sds_server.__file__, str(sds), json.dumps(secrets))
    test.assertEventuallyIn("listening", lambda: server.output)
    endpoint = {"endpoint": {"address": {"socket_address": {"address": sds.host, "port_value": sds.port}}}}
    assignment = {"cluster_name": "sds", "endpoints": [{"lb_endpoints": [endpoint]}]}
    return json.dumps({"name": "sds", "http2_protocol_options": {}, "load_assignment": assignment})
