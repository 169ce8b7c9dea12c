"""The services of C{ports.grpc} and C{ports.grpc_tls} that are not about Envoy, as Consul on Kubernetes uses them."""
