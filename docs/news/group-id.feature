A Raft group has an ID, by which its servers refuse the servers, requests and files of another cluster.
