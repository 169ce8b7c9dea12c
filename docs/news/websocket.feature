`FramedNetwork` gives datagrams to transport plugins that have only connections, and the example package uses it to connect datacenters by WebSockets, also through nginx.
