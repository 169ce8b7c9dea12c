Envoy gets the extensions `lua`, `ext-authz`, `wasm`, `otel-access-logging` and `property-override`, tracing, and the listeners and clusters of the `envoy_..._json` settings.
