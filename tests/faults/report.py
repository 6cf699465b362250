"""Prints the progress of a run, and fills page.template with its results."""

import os
import platform
import re
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from judge import Counts
from processes import say
from trial import CheckedClaim
from verdicts import Claim, Verdict

STARTED = time.monotonic()
CLAIM_COLUMNS = ["Moment", "Tool", "The tool reports", "Records missing on the standby"]
VERDICT_COLUMNS = ["Scenario", "Tool", "Records", *(name.replace("_", " ").capitalize() for name in Counts._fields),
                   "Skipped with latest", "Bystander changes", "Verdict"]


def progress(text: str) -> None:
    minutes, seconds = divmod(round(time.monotonic() - STARTED), 60)
    say(f"{minutes:2}:{seconds:02}  {text}")


@dataclass
class Chapter:
    """The results of one scenario, as table rows."""

    name: str
    description: str
    claims: list[list[str]] = field(default_factory=list)
    verdicts: list[list[str]] = field(default_factory=list)
    manual_commands: int = 0
    tools_with_broken_promises: set[str] = field(default_factory=set)

    def add_claim(self, moment: str, tool: str, checked: CheckedClaim) -> None:
        claim = checked.claim
        text = f"{claim.text}; {claim.loss}" if claim.loss else claim.text
        missing = f"{len(checked.missing):,}" + (" (UNDERSTATED)" if checked.is_understated else "")

        self.claims.append([moment, tool, text, missing])
        progress(f"{moment}: {tool}: {text}. Missing on the standby: {missing}")

    def add_action(self, tool: str, claim: Claim) -> None:
        self.manual_commands += 1
        self.add_summary("the operator steps in", tool, claim.text)

    def add_summary(self, moment: str, tool: str, text: str) -> None:
        self.claims.append([moment, tool, text, ""])
        progress(f"{moment}: {tool}: {text}")

    def add_result_without_counts(self, title: str, tool: str, result: str) -> None:
        self.verdicts.append([title, tool, "", *("" for _ in Counts._fields), "", "", result])

    def add_verdict(self, title: str, tool: str, verdict: Verdict) -> None:
        counts = verdict.acknowledged, *verdict.counts, verdict.skipped_with_latest, verdict.bystander_changes
        self.verdicts.append([title, tool, *(f"{count:,}" for count in counts), str(verdict)])
        if verdict.broken_promises():
            self.tools_with_broken_promises.add(tool)
        progress(f"verdict on {tool}: {verdict}")


def verdict_table(chapters: list[Chapter]) -> str:
    return table(VERDICT_COLUMNS, (row for chapter in chapters for row in chapter.verdicts))


def page(chapters: list[Chapter], seed: int, versions: list[str]) -> str:
    return Path(__file__).with_name("page.template").read_text().format(
        seed=seed,
        minutes=round((time.monotonic() - STARTED) / 60),
        hardware=hardware(),
        versions=", ".join(versions),
        verdicts=verdict_table(chapters),
        scenarios="\n\n".join(section(chapter) for chapter in chapters),
    )


def section(chapter: Chapter) -> str:
    paragraphs = [f"### {chapter.name}", chapter.description]
    if chapter.claims:
        paragraphs.append(table(CLAIM_COLUMNS, chapter.claims))
    return "\n\n".join(paragraphs)


def table(columns: list[str], rows: Iterable[Sequence[str]]) -> str:
    header, *body = (f"| {' | '.join(row)} |" for row in [columns, *rows])
    return "\n".join([header, "|---" * len(columns) + "|", *body])


def hardware() -> str:
    model = re.search(r"model name\s*: (.+)", Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else platform.machine()}) and {memory:.0f} GiB of memory"
