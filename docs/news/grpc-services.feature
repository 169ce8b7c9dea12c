The gRPC ports serve what Consul Dataplane and Consul on Kubernetes need: logins, the list of servers, bootstrap parameters, DNS, and certificates.
