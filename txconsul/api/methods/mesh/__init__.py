"""Methods of the service mesh: certificates, intentions, config entries, discovery chains and gateways."""
