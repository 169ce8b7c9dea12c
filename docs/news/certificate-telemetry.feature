The block `telemetry.certificate` of Consul 2 sets when the expiry of the agent's certificate is logged, or switches the expiry metrics off.
