An agent warns, also in the doctor, if it has less protection than at an earlier start, or has lost its Raft data.
