"""HashiCorp Vault as the certificate authority of the mesh."""
