Envoy sidecars can be transparent proxies, with virtual addresses, directly dialed instances, destinations behind terminating gateways, and permissive mTLS.
