Ingress gateways serve TLS, with certificates from the mesh's authority or from an SDS server.
