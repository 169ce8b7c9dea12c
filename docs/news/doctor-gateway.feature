The doctor names a registered sidecar that needs a missing mesh gateway, also before its Envoy starts.
