"""The effects of the bootstrap settings, and of the flags of C{connect envoy}, on real Envoys."""

import json
import socket
import ssl

from tests import long_search
from tests.mesh.envoy_json import envoy_address
from tests.mesh.harness import Address, MeshTestCase, Response, certificate_files, examples, new_address


class BootstrapTests(MeshTestCase):
    """Settings of registrations and of C{proxy-defaults}, and flags."""

    def udp_receiver(self) -> tuple[Address, socket.socket]:
        """A port for metrics. Reading does not wait."""
        receiver = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.addCleanup(receiver.close)
        receiver.bind((new_address().host, 0))
        receiver.setblocking(False)
        return Address(*receiver.getsockname()), receiver

    @long_search
    def test_metrics(self) -> None:
        """With the example of the manual, metrics are served and sent with labels. The admin interface stays hidden."""
        prometheus, stats, ready = new_address(), new_address(), new_address()
        dogstatsd, receiver = self.udp_receiver()
        page = examples("envoy.md", "Metrics").replace("0.0.0.0:9102", prometheus)
        self.cluster.write(*page.replace("127.0.0.1:8125", dogstatsd).replace('"10s"', '"200ms"').entries())
        config = {"envoy_stats_bind_addr": str(stats), "envoy_ready_bind_addr": str(ready)}
        web = self.cluster.service("web", upstreams=["db"], proxy={"Config": config}, envoy=False)
        web.start_envoy("-omit-deprecated-tags=false")

        self.assertEventually(lambda: ready.get("/ready").body, b"LIVE\n")
        self.assertEventuallyIn('consul_destination_service="db"', lambda: prometheus.get("/metrics").body.decode())
        lines = prometheus.get("/metrics").body.decode().splitlines()
        line = next(line for line in lines if 'consul_destination_service="db"' in line)
        for label in ('team="shop"', 'consul_source_service="web"', 'consul_service="db"'):
            self.assertIn(label, line)
        self.assertEventuallyIn(b"team:shop", lambda: receiver.recv(1 << 16))
        self.assertEqual(web.envoy.config()[0]["bootstrap"]["stats_flush_interval"], "0.200s")

        self.assertIn(b"server.concurrency: 1", stats.get("/stats").body)
        for address in (prometheus, stats, ready):
            for path in ("/server_info", "/stats/../server_info", "/stats/%2e%2e/server_info"):
                self.assertEqual(address.get(path).status, 404, path)

    @long_search
    def test_ownJSON(self) -> None:
        """
        A listener and a cluster given as Envoy's own JSON, as in the manual, carry traffic. An extra statistics sink
        gets metrics, and the metrics that C{envoy_stats_config_json} excludes are absent.
        """
        status, listener = self.cluster.application("status"), new_address()
        page = examples("envoy.md", "Envoy's own JSON")
        for old, new in ((("192.0.2.1", 7000), status.address), (("127.0.0.1", 7001), listener)):
            page = page.replace(*(f'"{host}", "port_value": {port}' for host, port in (old, new)))
        self.cluster.write(*page.entries())
        statsd, receiver = self.udp_receiver()
        sink = {
            "@type": "type.googleapis.com/envoy.config.metrics.v3.StatsdSink",
            "address": envoy_address(statsd),
            "prefix": "own",
        }
        excluded = {"stats_matcher": {"exclusion_list": {"patterns": [{"prefix": "cluster."}]}}}
        config = {
            "envoy_extra_stats_sinks_json": json.dumps({"name": "statsd", "typed_config": sink}),
            "envoy_stats_config_json": json.dumps(excluded),
            "envoy_stats_flush_interval": "0.2s",
        }
        web = self.cluster.service("web", proxy={"Config": config})
        self.assertEventually(listener.send, b"status: hello")
        self.assertEventually(lambda: receiver.recv(1 << 16)[:4], b"own.")
        self.assertEqual(web.envoy.stats(r"^cluster\."), {})

    @long_search
    def test_tracing(self) -> None:
        """A listener that asks for tracing sends its spans to the tracer of C{envoy_tracing_json}."""
        zipkin, listener = self.cluster.application("zipkin"), new_address()
        zipkin.respond = lambda request: Response(202)
        tracer = {
            "@type": "type.googleapis.com/envoy.config.trace.v3.ZipkinConfig",
            "collector_cluster": "zipkin",
            "collector_endpoint": "/api/v2/spans",
            "collector_endpoint_version": "HTTP_JSON",
        }
        endpoints = [{"lb_endpoints": [{"endpoint": {"address": envoy_address(zipkin.address)}}]}]
        router = {"@type": "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}
        route = {"match": {"prefix": "/"}, "direct_response": {"status": 200}}
        manager = {
            "@type": "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3"
            ".HttpConnectionManager",
            "stat_prefix": "traced",
            "tracing": {},
            "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
            "http_filters": [{"name": "router", "typed_config": router}],
        }
        chain = {"filters": [{"name": "http", "typed_config": manager}]}
        config = {
            "envoy_tracing_json": {"http": {"name": "envoy.tracers.zipkin", "typed_config": tracer}},
            "envoy_extra_static_clusters_json": {
                "name": "zipkin",
                "load_assignment": {"cluster_name": "zipkin", "endpoints": endpoints},
            },
            "envoy_extra_static_listeners_json": {"address": envoy_address(listener), "filter_chains": [chain]},
        }
        self.cluster.service("web", proxy={"Config": {name: json.dumps(value) for name, value in config.items()}})
        self.assertEventually(lambda: (listener.get("/traced").status, bool(zipkin.requests)), (200, True))
        self.assertEqual(zipkin.requests[0].path, "/api/v2/spans")
        self.assertIn(b"/traced", zipkin.requests[0].body)

    def test_flags(self) -> None:
        """
        With the flags of C{connect envoy}, Envoy serves another program's metrics over TLS, serves C{/ready} in plain
        text, and logs admin requests to a file.
        """
        prometheus, ready, log = new_address(), new_address(), self.directory / "admin.log"
        backend = self.cluster.application("merged")
        files = certificate_files("metrics", host=prometheus.host)
        web = self.cluster.service(
            "web", proxy={"Config": {"envoy_prometheus_bind_addr": str(prometheus)}}, envoy=False
        )
        envoy = web.start_envoy(
            *(f"-prometheus-{name.replace('_', '-')}={path}" for name, path in files.items()),
            *(f"-prometheus-backend-port={backend.address.port}", "-prometheus-scrape-path=/m"),
            *(f"-envoy-ready-bind-address={ready.host}", f"-envoy-ready-bind-port={ready.port}"),
            *(f"-admin-access-log-path={log}", "-envoy-version=1.34.1"),
            admin=new_address(backend.address.host),
        )
        tls = ssl.create_default_context(cafile=files["ca_file"])
        self.assertEventually(lambda: prometheus.get("/m", tls=tls).application, "merged")
        self.assertEqual(backend.requests[-1].path, "/stats/prometheus")
        self.assertEqual(prometheus.get("/metrics", tls=tls).status, 404)
        self.assertEventually(lambda: ready.get("/ready").status, 200)
        envoy.admin.get("/server_info")
        self.assertEventuallyIn("GET /server_info", log.read_text)

    @long_search
    def test_template(self) -> None:
        """Envoy runs with a template, gets its configuration, and logs admin requests as C{proxy-defaults} say."""
        logs = {"Enabled": True, "TextFormat": "admin saw %REQ(:PATH)%"}
        config = {"envoy_bootstrap_json_tpl": TEMPLATE}
        self.cluster.write(Kind="proxy-defaults", Name="global", AccessLogs=logs, Config=config)
        web = self.cluster.service("web")
        web.envoy.wait_for_listener(web.address)
        node = web.envoy.admin.get("/server_info").json()["node"]
        self.assertEqual((node["id"], node["locality"]["zone"]), ("web-sidecar-proxy", "dc1-a"))
        self.assertEventuallyIn("admin saw /server_info", lambda: web.envoy.log)

    def test_registeredGateway(self) -> None:
        """C{-register} runs an ingress gateway, through which C{connect expose} makes a service reachable."""
        self.cluster.service("db")
        ready = new_address()
        listener = new_address(ready.host)
        flags = ("-gateway=ingress", "-register", "-service=in", f"-address={ready}")
        self.cluster.start_envoy(*flags, token=self.cluster.token("in"))
        self.assertEventually(lambda: ready.get("/ready").status, 200)
        ((words, output),) = examples("gateways.md", "Expose a service").replace("5432", listener.port).commands()
        outcome = self.cluster.agent.command(*words[1:])
        self.assertEqual((outcome.err, outcome.out.decode()), ("", output))
        self.assertEventually(listener.send, b"db: hello")


TEMPLATE = """{
  "node": {"id": "{{ .ProxyID }}", "cluster": "{{ .ProxyCluster }}", "locality": {"zone": "{{ .Datacenter }}-a"}},
  "admin": {
    "access_log": [{{ range $i, $log := .AdminAccessLogConfig }}{{ if $i }},{{ end }}{{ $log }}{{ end }}],
    "address": {"socket_address": {"address": "{{ .AdminBindAddress }}", "port_value": {{ .AdminBindPort }}}}
  },
  "stats_config": {{ .StatsConfigJSON }},
  "static_resources": {"clusters": [{
    "name": "{{ .LocalAgentClusterName }}",
    "http2_protocol_options": {},
    {{- if .AgentTLS }}
    "transport_socket": {"name": "tls", "typed_config": {
      "@type": "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext",
      "common_tls_context": {"validation_context": {"trusted_ca": {"inline_string": "{{ .AgentCAPEM }}"}}}
    }},
    {{- end }}
    "load_assignment": {"cluster_name": "agent", "endpoints": [{"lb_endpoints": [{"endpoint": {
      "address": {"socket_address": {"address": "{{ .AgentAddress }}", "port_value": {{ .GRPC.AgentPort }}}}
    }}]}]}
  }]},
  "dynamic_resources": {
    "lds_config": {"ads": {}},
    "cds_config": {"ads": {}},
    "ads_config": {"api_type": "DELTA_GRPC", "grpc_services": {
      "initial_metadata": [{"key": "x-consul-token", "value": "{{ .Token }}"}],
      "envoy_grpc": {"cluster_name": "{{ .LocalAgentClusterName }}"}
    }}
  }
}"""
