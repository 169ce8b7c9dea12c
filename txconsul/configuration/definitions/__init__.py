"""Definitions of services and checks, as records and with their sidecars."""
