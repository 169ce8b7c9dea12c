A transport whose network provides `ISinglePortNetwork` carries gossip and RPC between datacenters over the WAN port alone, and `TransportContract` accepts transports that change the bytes.
