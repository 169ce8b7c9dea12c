"""Conversations with agents, compared with the recorded responses of Consul. README.md here has their format."""
