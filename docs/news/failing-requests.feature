The doctor reports requests that keep failing at any agent, with their share and the last error: new connections, HTTP, RPC, DNS and its recursors, signing, logins, and the configuration of proxies.
