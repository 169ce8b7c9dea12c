`/livez` and `/readyz` respond without a token, for Kubernetes and load balancers.
