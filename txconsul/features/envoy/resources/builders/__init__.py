"""The builders that all kinds of proxies share, each for one part of Envoy's configuration."""
