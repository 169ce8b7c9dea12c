"""Vault as the certificate authority."""
