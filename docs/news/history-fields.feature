In the history, a gap has the field `Cause`, and a restore has `SnapshotIndex`.
