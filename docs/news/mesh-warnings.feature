The write of a resolver warns that the policy `random` ignores weights, and the registration of a service warns if the checks of its sidecar lack an alias of the service.
