Client agents stream the health of services from txconsul's and Consul's servers, so a change costs a few hundred bytes instead of all instances; their `X-Consul-Query-Backend` says what was used.
