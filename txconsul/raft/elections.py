"""
Elections: when to start one and how to vote (Raft 5.2, 5.4.1), pre-votes (Raft dissertation 9.6), and leadership
transfer (dissertation 3.10).

The rules are those that servers of hashicorp/raft expect of each other.
"""

from __future__ import annotations

from txconsul.raft.messages import (
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    Role,
    Send,
    TimeoutNow,
    VoteReply,
)
from txconsul.raft.server_state import Campaign, ServerState

#: After a server votes or starts an election, it assumes for this share of C{Timing.heartbeat} that the election is
#: running. That is enough to send and store the votes, and ends before the next attempt.
ELECTION_SHARE = 0.5


class Elections(ServerState):
    """The part of a server that starts elections and votes."""

    # ---- candidates ----

    def _may_campaign(self) -> bool:
        """
        Return whether this server may start an election. It must be a voter, and must neither be stopping nor be
        replacing its state with a snapshot (Raft dissertation 4.2.2).
        """
        return self.members.may_stand(self.id) and not self._is_replaced and not self.is_stopping

    def _election_timeout(self, now: float) -> None:
        """
        Start an election, because no leader was heard from before the election timeout (Raft 5.2).

        The election begins with pre-votes, unless they are turned off or this server is the only voter. A server that
        may not be a candidate stays a follower, and only restarts its timeout.
        """
        self._set_leader("", "")
        if not self._may_campaign():
            self._end_role(Role.FOLLOWER)
            self._election_at = self._election_deadline(self._timing.heartbeat)
        else:
            self.heartbeat_timeouts += self.role is Role.FOLLOWER
            if self._may_elect_itself() or not self._timing.pre_votes:
                self._start_election(now, transfer=False)
            else:
                self._request_pre_votes(now)

    def _start_campaign(self, term: int, pre: bool, now: float) -> Campaign:
        """
        Become a candidate, count this server's own vote, and restart the election timeout.

        @param pre: whether the campaign collects pre-votes instead of real votes.
        @return: the new campaign, which counts the votes of this attempt.
        """
        self._change_role(Role.CANDIDATE)
        number = self._rounds.start(now, self._timing.heartbeat)
        self._campaign = Campaign(term, pre=pre, voters=self.members.voters, round=number)
        self._campaign.count(self.id)
        self._election_at = self._election_deadline(self._timing.election)
        self._electing_until = now + ELECTION_SHARE * self._timing.heartbeat
        return self._campaign

    def _send_to_voters(self, message: RequestVote | RequestPreVote) -> None:
        for id in self.members.others(self.id):
            if self.members.is_voter(id):
                self._emit(Send(id, message, self.members.address(id)))

    def _request_pre_votes(self, now: float) -> None:
        """
        Request pre-votes, so that a server that cannot win does not disturb the group with a new term (Raft
        dissertation 9.6).
        """
        campaign = self._start_campaign(self.term + 1, True, now)
        self._send_to_voters(RequestPreVote(campaign.term, self.log.last, self.log.last_term, campaign.round))

    def _start_election(self, now: float, *, transfer: bool) -> None:
        """Enter a new term, vote for this server, and request the other votes (Raft 5.2)."""
        self.term += 1
        self.vote = self.id
        self._persist_state()
        campaign = self._start_campaign(self.term, False, now)
        address = self.members.address(self.id)
        self._send_to_voters(
            RequestVote(self.term, address, self.log.last, self.log.last_term, transfer, campaign.round),
        )
        if campaign.won:
            self._become_leader(now)

    def _on_vote(self, message: VoteReply | PreVoteReply, sender: str, now: float) -> None:
        """
        Handle the reply to a request for a vote or pre-vote.

        A majority of pre-votes starts the real election, and a majority of votes makes this server the leader. A reply
        with a newer term makes it a follower.
        """
        campaign = self._campaign
        if campaign is None or sender not in self.members:
            return
        if message.term > max(self.term, campaign.term):
            self._become_follower(message.term, now)
        elif self._is_current_vote(campaign, message):
            campaign.count(sender)
            if campaign.won:
                if campaign.pre:
                    self._start_election(now, transfer=False)
                else:
                    self._become_leader(now)
        elif not message.granted and campaign.pre:
            self._electing_until = now  # another server may win instead

    def _is_current_vote(self, campaign: Campaign, message: VoteReply | PreVoteReply) -> bool:
        """
        Return whether a reply grants a vote in the running campaign. The reply must be of the campaign's kind (pre-vote
        or vote), and have its round and term.
        """
        if isinstance(message, PreVoteReply) is not campaign.pre or message.round != campaign.round:
            return False
        return message.granted and message.term == campaign.term

    def _on_timeout_now(self, message: TimeoutNow, sender: str, now: float) -> None:
        """
        Start an election at once and without pre-votes, because the leader is transferring its leadership to this
        server (Raft dissertation 3.10). The message is ignored unless it comes from the current leader.
        """
        if message.term not in (0, self.term):
            return
        if self.role is Role.FOLLOWER and sender == self.leader and self._may_campaign():
            self._set_leader("", "")
            self._start_election(now, transfer=True)

    # ---- voting ----

    def _on_vote_request(self, message: RequestVote, sender: str, now: float) -> None:
        """Handle a vote request. A newer term is adopted before the logs are compared (Raft 5.1, 5.4.1)."""
        if self._considers(sender, message, now):
            if message.term > self.term:
                self._become_follower(message.term, now)
            granted = message.term == self.term and self._grants_vote(message, sender)
            if granted:
                self._cast_vote(sender, now)
        else:
            granted = False
        self._emit(Send(sender, VoteReply(self.term, granted, message.round)))

    def _on_pre_vote_request(self, message: RequestPreVote, sender: str, now: float) -> None:
        """
        Tell a candidate whether this server would vote for it. Unlike a real vote, this changes neither the term nor
        the stored vote (Raft dissertation 9.6).
        """
        considered = self._considers(sender, message, now) and message.term >= self.term
        granted = (
            considered
            and not self._supports_another(sender, message, now)
            and self._may_be_voted_for(sender, message)
            and self._candidate_is_ahead(message.last_log_index, message.last_log_term)
        )
        term = message.term if considered else self.term
        self._emit(Send(sender, PreVoteReply(term, granted, message.round)))

    def _supports_another(self, sender: str, message: RequestPreVote, now: float) -> bool:
        """
        Return whether this server supports a candidate other than C{sender}, possibly itself, in an election that is
        running now. One more candidate would only split the votes.

        If two servers request pre-votes at once, the one with the more up-to-date log continues. With equal logs, the
        one with the greater ID does.
        """
        if now >= self._electing_until:
            return False
        if self._campaign is not None and self._campaign.pre:
            theirs = (message.last_log_term, message.last_log_index, sender)
            return (self.log.last_term, self.log.last, self.id) > theirs
        return self.vote not in ("", sender)

    def _considers(self, sender: str, message: RequestVote | RequestPreVote, now: float) -> bool:
        """
        Return whether this server considers a request for a vote or pre-vote at all.

        While it hears from a leader, it considers only that leader and the target of a leadership transfer, so that no
        other server can depose a working leader (Raft dissertation 4.2.3). Just after a restart it also abstains,
        because a leader's lease may still hold. A server outside the group is considered only if L{_may_be_voted_for}
        allows it.
        """
        if sender not in self.members and not self._may_be_voted_for(sender, message):
            return False
        if isinstance(message, RequestVote) and message.leadership_transfer and sender in self.members:
            return True
        return (sender == self.leader or not self._has_leader_contact(now)) and now >= self._abstain_until

    def _may_be_voted_for(self, sender: str, message: RequestVote | RequestPreVote) -> bool:
        """
        Return whether C{sender} is eligible for this server's vote. It is eligible if it is a voter; if it was a voter
        before an uncommitted membership change, which it alone may be able to commit; or if this server has no
        configuration yet (as in hashicorp/raft).

        The sender is also eligible if its log is more up-to-date. That log may contain the change that made it a voter,
        and without this vote there might be no leader (Raft dissertation 4.1: a server does not consult its own
        configuration when it votes).
        """
        if self.members.is_empty() or self.members.may_stand(sender):
            return True
        return (message.last_log_term, message.last_log_index) > (self.log.last_term, self.log.last)

    def _candidate_is_ahead(self, index: int, term: int) -> bool:
        """
        Return whether a candidate's log, whose last entry has this index and term, is at least as up-to-date as this
        server's log (Raft 5.4.1).
        """
        return (term, index) >= (self.log.last_term, self.log.last)

    def _grants_vote(self, message: RequestVote, sender: str) -> bool:
        """
        Return whether to vote for C{sender}. A server has one vote in each term, and gives it to the first eligible
        candidate whose log is at least as up-to-date as its own (Raft 5.2, 5.4.1).
        """
        if not self._may_be_voted_for(sender, message):
            return False
        if self.vote:
            return self.vote == sender
        return self._candidate_is_ahead(message.last_log_index, message.last_log_term)

    def _cast_vote(self, candidate: str, now: float) -> None:
        """
        Record a vote for C{candidate}, and restart the election timeout.

        The vote is stored before the reply is sent. Otherwise a restart could lead to a second vote in the same term
        (Raft 5.2, figure 2).
        """
        if self.vote != candidate:
            self.vote = candidate
            self._persist_state()
        self._election_at = self._election_deadline(self._timing.heartbeat)
        self._electing_until = now + ELECTION_SHARE * self._timing.heartbeat
