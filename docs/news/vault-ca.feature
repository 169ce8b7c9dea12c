Vault can be the certificate authority of the mesh (`ca_provider = "vault"`), with a token or a login by AppRole, Kubernetes or JWT.
