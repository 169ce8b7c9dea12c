After the restore of an old snapshot, the leader's log names the legacy ACL tokens whose rules have no effect.
