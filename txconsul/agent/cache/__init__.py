"""What an agent answers without asking a server: responses, the health of services, and certificates."""
