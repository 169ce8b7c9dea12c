The certificate authority (`connect.ca_provider`), types of auth methods and metric sinks (`telemetry.sinks`) can be plugins.
