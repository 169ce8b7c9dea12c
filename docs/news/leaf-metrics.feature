The metrics `leaf-certs.*` of Consul 2 report the expiry and the renewals of services' certificates.
