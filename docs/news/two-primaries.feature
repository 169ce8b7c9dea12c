The log and the doctor name two primary datacenters in one federation, and servers that disagree about the primary.
