`txconsul connect redirect-traffic` sends the connections of a network namespace through a transparent proxy, with iptables or nftables.
