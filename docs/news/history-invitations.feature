The history records who has created or deleted an invitation.
