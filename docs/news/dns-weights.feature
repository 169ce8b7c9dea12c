With `dns_config.use_weights`, the A and AAAA records of a service are drawn by the weights of its instances.
