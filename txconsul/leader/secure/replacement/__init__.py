"""
Replaces the secrets that a secured cluster has made for itself, after a leak.

A thief has tokens and snapshots, but no agent's private key. So the cluster can replace every other secret, and give
the new ones to agents with a recorded key. B{Each secret is replaced only when no old token can read its successor},
which decides the order of the steps.

In L{beginning}, without other writes of the cluster's record in between:

  1. The primary datacenter stores the request. That has no effect yet, but lets the next leader go on after step 2.
  2. One log entry creates the new management token, and ends all other tokens with C{acl:write} (L{writer_tokens}). One
     at a time, each of them would read the next. With two entries, a crash could leave the operator without a token.
  3. The invitations are deleted, since each gets new secrets. The primary then stores a new replication token together
     with the number of the replacement.
  4. The exchange takes both to each other datacenter, also to one that was off. It deletes its tokens with C{acl:write}
     and its invitations before it stores them, since replication then brings the new management token.

In L{phases}, in each datacenter by itself:

  5. Each agent gets new tokens beside its former ones, so that none of its requests fails meanwhile.
  6. The datacenter gets a new root. That makes each agent renew its credentials, and one renewal fetches both.
  7. When the old root is distrusted, the agents have had their time to renew, and their former tokens are deleted.

An agent that has missed all of this proves its key, and gets the present secrets. L{status} reports the progress, and
finds the reasons to refuse a request before step 1.
"""
