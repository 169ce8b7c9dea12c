`TransportContract` runs a small cluster, and `txconsul.language.endpoint_strings` parses the descriptions that a transport gets.
