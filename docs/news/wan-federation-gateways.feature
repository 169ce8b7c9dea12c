Datacenters can be federated through mesh gateways (`connect.enable_mesh_gateway_wan_federation`, `primary_gateways`), also with Consul's; a server with this setting now needs a certificate and a CA.
