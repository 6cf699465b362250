"""Compares what a tool has reported, and what it promises, with the counts of the judge."""

import enum
import math
from dataclasses import dataclass

from judge import Counts


class SourceData(enum.Enum):
    """What a fault has done to the records on the source."""

    # Each record could be copied.
    INTACT = enum.auto()
    # Each record could be copied, but the source has used some offsets twice.
    REWRITTEN = enum.auto()
    # Some records were gone before any tool could copy them.
    GONE = enum.auto()


@dataclass(frozen=True)
class StatedLoss:
    """Upper bounds for the records that the standby is missing. None means that the tool calls the bound unknown."""

    records: int | None
    seconds: float | None

    def covers(self, ages: list[float]) -> bool:
        """`ages` has the seconds since each missing record was acknowledged."""
        too_many = self.records is not None and len(ages) > self.records
        too_old = self.seconds is not None and max(ages, default=0) > self.seconds
        return not (too_many or too_old)

    def __str__(self) -> str:
        if self.records == 0:
            return "no loss"
        number = "an unknown number of" if self.records is None else f"up to {self.records:,}"
        period = "" if self.seconds is None else f" from the last {math.ceil(self.seconds)} s"
        return f"possible loss of {number} records{period}"


@dataclass(frozen=True)
class Claim:
    text: str
    loss: StatedLoss | None = None


@dataclass(frozen=True)
class Promises:
    """The highest value that a tool promises for some counts of a verdict. It promises nothing about the others."""

    limits: dict[str, int]
    states_its_loss: bool


def promises_of_truemirror(source: SourceData, has_failed_over: bool, replayed: int, resent: int = 0) -> Promises:
    # A replayed record gets a new offset, and the group processes it again. A replay warns that it cannot recognise a record that
    # the active cluster has from another attempt of its producer.
    limits = {"duplicated": min(resent, replayed), "unexpected": 0, "skipped": 0, "other_offset": replayed, "bystander_changes": 0}
    if source is not SourceData.GONE:
        limits["lost"] = 0
    if not has_failed_over:
        limits["repeated"] = replayed
    # In the other cases, the source itself makes such a group skip records.
    if has_failed_over or source is SourceData.INTACT:
        limits["skipped_with_latest"] = 0
    return Promises(limits, states_its_loss=True)


def promises_of_mirrormaker(source: SourceData) -> Promises:
    limits = {"unexpected": 0}
    if source is not SourceData.REWRITTEN:
        limits["duplicated"] = 0
    if source is SourceData.INTACT:
        limits |= {"lost": 0, "skipped": 0}
    return Promises(limits, states_its_loss=False)


@dataclass(frozen=True)
class Verdict:
    acknowledged: int
    counts: Counts
    promises: Promises
    # Whether a stated loss has covered each lost record when the applications moved.
    loss_was_stated: bool
    has_understated: bool
    skipped_with_latest: int
    bystander_changes: int = 0

    def broken_promises(self) -> list[str]:
        counts = self.counts._asdict() | {"skipped_with_latest": self.skipped_with_latest, "bystander_changes": self.bystander_changes}
        broken = [name.replace("_", " ") for name, limit in self.promises.limits.items() if counts[name] > limit]
        if self.promises.states_its_loss and (self.has_understated or not self.loss_was_stated):
            broken.append("understated loss")
        return broken

    def __str__(self) -> str:
        if broken := self.broken_promises():
            return f"BROKEN PROMISE: {', '.join(broken)}"
        if not self.counts.lost:
            return "no loss"
        return "loss, reported" if self.loss_was_stated else "loss, not reported"
