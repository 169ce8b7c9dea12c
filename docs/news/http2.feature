The HTTPS port offers HTTP/2, so that Prometheus and Consul's Go client send thousands of watches over one connection; `http_config.disable_http2` switches it off.
