"""The side of the caller in mesh calls to and from datacenters that only dial out."""
