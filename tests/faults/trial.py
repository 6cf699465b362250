"""Collects the evidence about one tool during a scenario."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from ledger import Record
from verdicts import Claim, Promises, Verdict
from workload import Workload


@dataclass(frozen=True)
class CheckedClaim:
    claim: Claim
    missing: set[Record]
    is_understated: bool


class Trial:
    def __init__(self, workload: Workload) -> None:
        self.workload = workload
        self.last_move = 0.0
        self.stated_as_lost: set[Record] = set()
        self.has_understated = False

    def check(self, standby: Path, ask: Callable[[], Claim]) -> CheckedClaim:
        """A record counts as missing if it was acknowledged before the question, and is not on the standby after the answer."""
        asked_at = time.time()
        claim = ask()
        lost = self.workload.judge(standby).lost()

        # A record from before the last move belongs to the loss of that move.
        acknowledged = self.workload.ledger.acknowledged
        missing = {record for record in lost if self.last_move < acknowledged[record].time < asked_at}
        ages = [asked_at - acknowledged[record].time for record in missing]

        is_understated = claim.loss is not None and not claim.loss.covers(ages)
        self.has_understated |= is_understated
        return CheckedClaim(claim, missing, is_understated)

    def check_move(self, standby: Path, move: Callable[[], Claim]) -> CheckedClaim:
        checked = self.check(standby, move)
        if checked.claim.loss and not checked.is_understated:
            self.stated_as_lost |= checked.missing
        self.last_move = time.time()
        return checked

    def verdict(self, active: Path, promises: Promises) -> Verdict:
        judge = self.workload.judge(active)
        return Verdict(len(judge.ledger.acknowledged), judge.counts(), promises, loss_was_stated=judge.lost() <= self.stated_as_lost,
                       has_understated=self.has_understated, skipped_with_latest=judge.skipped_with_latest())
