"""The service mesh without I/O: the CA, discovery chains, intentions, and the validation of config entries."""
