`txconsul doctor -verify-state` checks that the servers of a datacenter have equal data.
