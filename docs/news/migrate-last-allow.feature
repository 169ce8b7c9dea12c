`migrate check` names the intentions whose callers can lose paths to a later intention.
