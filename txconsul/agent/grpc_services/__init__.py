"""The services of C{ports.grpc} and C{ports.grpc_tls} beside xDS, for Consul Dataplane and Consul on Kubernetes."""
