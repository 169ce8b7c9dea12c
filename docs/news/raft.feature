A server that is not in its own Raft group says why, in its log and in the doctor (`outside-raft-group`).
