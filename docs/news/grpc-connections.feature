One address may have 1,000 connections to the gRPC ports; `limits.grpc_max_conns_per_client` changes that.
