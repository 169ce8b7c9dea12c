"""The certificate authority's own work: identities, roots, and signing. Nothing here does I/O."""
