"""Breaks real Kafka clusters under truemirror and MirrorMaker 2, and counts what applications lose.

A run of all scenarios writes docs/reference/faults.md. The exit code is 1 if truemirror breaks a promise, or if a scenario cannot be
completed. The logs of the run are then kept.
"""

import argparse
import sys
import traceback
from pathlib import Path

import processes
import report
from programs import Programs
from scenarios import SCENARIOS, OwnSetup
from stage import Stage
from truemirror import Truemirror

PAGE = processes.REPOSITORY / "docs/reference/faults.md"


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/faults/run", description=__doc__)
    parser.add_argument("--only", type=scenario_names, metavar="NAME,...", help=f"run only some of these scenarios: {', '.join(SCENARIOS)}")
    parser.add_argument("--seed", type=int, default=1, help="varies the records, the moments of the faults and their victims (default 1)")
    parser.add_argument("--binary", type=Path, help="the truemirror to test (default: built from this repository)")
    parser.add_argument("--keep", action="store_true", help="keep the logs and data in target/faults")
    parser.set_defaults(dir=processes.REPOSITORY / "target/faults")
    return parser.parse_args()


def scenario_names(text: str) -> list[str]:
    names = text.split(",")
    if unknown := [name for name in names if name not in SCENARIOS]:
        raise argparse.ArgumentTypeError(f"there is no scenario '{unknown[0]}'; choose from {', '.join(SCENARIOS)}")
    return list(dict.fromkeys(names))


def run(options: argparse.Namespace, directory: Path) -> None:
    programs = Programs(options.binary, directory)
    names = options.only or list(SCENARIOS)

    chapters, failures = [], []
    for number, name in enumerate(names, 1):
        report.progress(f"== scenario {number} of {len(names)}: {name}")
        try:
            chapters.append(play(name, programs, options.seed, directory / name))
        except AssertionError:
            traceback.print_exc()
            failures.append(f"the scenario {name} could not be completed")
        finally:
            processes.kill_all()

    processes.say(f"\n{report.verdict_table(chapters)}\n")
    if len(chapters) == len(SCENARIOS):
        PAGE.write_text(report.page(chapters, options.seed, programs.versions))
        report.progress(f"wrote {PAGE}")

    failures += [f"truemirror broke a promise in the scenario {chapter.name}" for chapter in chapters
                 if Truemirror.name in chapter.tools_with_broken_promises]
    if failures:
        sys.exit("\n".join(f"tests/faults/run: {failure}" for failure in failures))


def play(name: str, programs: Programs, seed: int, directory: Path) -> report.Chapter:
    """Each scenario has new clusters and its own random numbers, so --only repeats it as it ran among the others."""
    scenario = SCENARIOS[name]
    chapter = report.Chapter(name, " ".join(str(scenario.play.__doc__).split()))
    directory.mkdir()

    if isinstance(scenario, OwnSetup):
        scenario.play(programs, chapter, directory)
        return chapter

    stage = Stage(programs, scenario.brokers, scenario.disks, f"{seed} {name}", chapter, directory)
    stage.set_up()
    scenario.play(stage)
    return chapter


if __name__ == "__main__":
    try:
        processes.main(arguments(), run)
    except KeyboardInterrupt:
        sys.exit(130)
