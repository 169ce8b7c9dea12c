A client agent keeps the data of each registered proxy current, also while Envoy is not connected, so Envoy and the built-in proxy can start while no server runs.
