The fixture `consul_client` for pytest is a blocking client of `consul_server`.
