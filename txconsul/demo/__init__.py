"""C{txconsul demo}: secured datacenters with two services on this machine, and a tour through them."""
