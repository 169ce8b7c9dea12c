"""Consul's API: its methods, and the four ways to call them, which are HTTP, RPC, DNS and the web UI."""
