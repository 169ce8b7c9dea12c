`contrib/kubernetes.yaml` and the new `contrib/compose.yaml` run three secured servers; a cluster made with the earlier `kubernetes.yaml` must keep that file, or move by a snapshot.
