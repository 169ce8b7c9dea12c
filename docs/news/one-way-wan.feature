If calls between two datacenters work in only one direction, the doctor says so in both. If an agent was restarted without its former transport, that is the first finding.
