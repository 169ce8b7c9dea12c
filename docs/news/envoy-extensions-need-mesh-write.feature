New or changed Envoy extensions and `envoy_..._json` settings need `mesh:write`, as since Consul 2.0.4; stored config entries and unchanged registrations keep working with their tokens.
