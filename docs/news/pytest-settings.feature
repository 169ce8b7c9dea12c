The fixtures for pytest set `CONSUL_HTTP_ADDR`, hide other `CONSUL_*` variables, and take settings from the marker `consul_configuration`.
