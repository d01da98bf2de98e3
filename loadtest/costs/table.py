"""`scripts/costs table`: measures the rows in alternating runs, and prints their medians."""

import argparse
import json
import shutil
import statistics
import sys
import tempfile
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path

from rows import FIGURES, SERIES, Basis, Figure, Sample, ThreadCost
from servers import MOSQUITTO, Floor, Hub, Mosquitto, Server, compile_floor, start

ROWS = {row.name: row for series in SERIES for row in series.rows}
DEFAULT_ROWS = {row.name for series in SERIES if series.is_default for row in series.rows}
# Threads with a smaller part of the CPU time are not listed.
THREAD_PART_MIN = 0.005
LEGEND = """\
Medians of {runs}. CPU time is per message, with p50 / p99 in ms. × is a multiple of the floor, and + is above the floor.
"no (p50)": the CPU time is within the limit, but the p50 is too far above the floor.
* The generator limited at least one run. † At least one run had errors."""


@dataclass
class Results:
    hubs: list[str]
    # By row and program, in the order of the runs.
    samples: dict[str, dict[str, list[Sample]]] = field(default_factory=dict)

    def values(self, row: str, program: str, quantity: str) -> list[float]:
        return [getattr(sample, quantity) for sample in self.samples[row][program]]

    def median(self, row: str, program: str, quantity: str) -> float:
        return statistics.median(self.values(row, program, quantity))

    def score(self, figure: Figure, hub: str) -> float | None:
        """Returns the number to which the limits apply, or None if its reference was not measured."""
        value = self.median(figure.row, hub, figure.quantity)
        if figure.basis is Basis.VALUE:
            return value
        reference = self.hubs[0] if figure.basis is Basis.FIRST_HUB else "floor"
        if reference == hub or reference not in self.samples[figure.row]:
            return None
        base = self.median(figure.row, reference, figure.quantity)
        return value - base if figure.basis is Basis.ABOVE_FLOOR else value / base

    def judge(self, figure: Figure, hub: str, level: str) -> str:
        """Returns whether a hub meets the level "must" or "aim"."""
        score, limit = self.score(figure, hub), getattr(figure, level)
        if score is not None and figure.basis is Basis.FIRST_HUB and level == "must":
            # The slowest run, so that noise alone rarely fails this.
            slowest = min(self.values(figure.row, self.hubs[0], figure.quantity))
            return "yes" if self.median(figure.row, hub, figure.quantity) >= slowest else "no"
        if score is None or limit is None:
            return "-"
        if score > limit:
            return "no"
        if figure.latency:
            excess = self.median(figure.row, hub, "p50_ms") - self.median(figure.row, "floor", "p50_ms")
            if excess > getattr(figure.latency, level):
                return "no (p50)"
        return "yes"


def show(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def format_number(value: float) -> str:
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"


def format_result(results: Results, figure: Figure, program: str) -> str:
    samples = results.samples[figure.row].get(program)
    if not samples:
        return ""
    text = format_number(results.median(figure.row, program, figure.quantity))
    text += "*" * any(sample.is_generator_limited for sample in samples)
    text += "†" * any(sample.errors for sample in samples)
    if figure.quantity == "cpu_us":
        p50, p99 = (results.median(figure.row, program, quantity) for quantity in ("p50_ms", "p99_ms"))
        text += f" ({p50:.1f} / {p99:.1f})"
    score = results.score(figure, program) if program in results.hubs else None
    if score is None or figure.basis is Basis.VALUE:
        return text
    if figure.basis is Basis.FIRST_HUB:
        return f"{text} = {score:.0%} of {results.hubs[0]}"
    return f"{text} = {score:+.1f}" if figure.basis is Basis.ABOVE_FLOOR else f"{text} = {score:.2f} ×"


def format_limit(figure: Figure, level: str) -> str:
    if figure.basis is Basis.FIRST_HUB and level == "must":
        return "not slower"
    limit = getattr(figure, level)
    if limit is None:
        return "-"
    return {Basis.VALUE: f"{limit}", Basis.TIMES_FLOOR: f"{limit} ×", Basis.ABOVE_FLOOR: f"+{limit}"}[figure.basis]


def print_markdown(header: list[str], lines: list[list[str]]) -> None:
    widths = [max(3, *map(len, column)) for column in zip(header, *lines)]
    for cells in (header, ["-" * width for width in widths], *lines):
        print("| " + " | ".join(cell.ljust(width) for cell, width in zip(cells, widths)) + " |")


def print_figures(results: Results) -> None:
    references = [name for name in ("mosquitto", "floor") if any(name in row for row in results.samples.values())]
    header = ["row", "figure", *references, "must", "aim"]
    header += [title for hub in results.hubs for title in (hub, "must met", "aim met")]
    lines = []
    for figure in (figure for figure in FIGURES if figure.row in results.samples):
        cells = [figure.row, figure.title, *(format_result(results, figure, name) for name in references)]
        cells += [format_limit(figure, "must"), format_limit(figure, "aim")]
        for hub in results.hubs:
            cells += [format_result(results, figure, hub)]
            cells += [results.judge(figure, hub, "must"), results.judge(figure, hub, "aim")]
        lines.append(cells)
    print_markdown(header, lines)


def print_threads(results: Results) -> None:
    lines = []
    for row, programs in results.samples.items():
        for program, samples in programs.items():
            if not samples[0].threads:
                continue
            total = results.median(row, program, "cpu_us")
            wakeups = statistics.median(sum(cost.wakeups for cost in sample.threads.values()) for sample in samples)
            lines.append([row, program, "all", format_number(total), format_number(wakeups)])
            for name in sorted({name for sample in samples for name in sample.threads}):
                costs = [sample.threads.get(name, ThreadCost()) for sample in samples]
                cpu_us = statistics.median(cost.cpu_us for cost in costs)
                wakeups = statistics.median(cost.wakeups for cost in costs)
                if cpu_us >= THREAD_PART_MIN * total:
                    lines.append(["", "", name, format_number(cpu_us), format_number(wakeups)])
    print("\nPer message, or per second in the row idle. Wakeups are voluntary context switches.\n")
    print_markdown(["row", "program", "threads", "µs of CPU", "wakeups"], lines)


def write_json(results: Results, path: Path) -> None:
    figures = [
        {
            "row": figure.row,
            "title": figure.title,
            "must": figure.must,
            "aim": figure.aim,
            "medians": {
                name: results.median(figure.row, name, figure.quantity) for name in results.samples[figure.row]
            },
            "hubs": {
                hub: {
                    "score": results.score(figure, hub),
                    "must_met": results.judge(figure, hub, "must"),
                    "aim_met": results.judge(figure, hub, "aim"),
                }
                for hub in results.hubs
            },
        }
        for figure in FIGURES
        if figure.row in results.samples
    ]
    path.write_text(json.dumps({"figures": figures, "samples": asdict(results)["samples"]}, indent=2) + "\n")


def describe(sample: Sample) -> str:
    numbers = [f"{key} {format_number(value)}" for key, value in vars(sample).items() if isinstance(value, float)]
    return ", ".join(numbers + [f"{count} errors: {kind}" for kind, count in sample.errors.items()])


def measure(results: Results, programs: dict[str, Callable[[Path, int], Server]], options: argparse.Namespace) -> None:
    """Only one server exists at a time, because even an idle hub would disturb the others."""
    for series in SERIES:
        selected = [row for row in series.rows if row.name in options.rows]
        for run in range(options.runs):
            # Every second run has the reverse order, so that a drift of the machine favors no program.
            for name, create in list(programs.items())[:: (-1) ** run]:
                rows = [row for row in selected if name in results.hubs or name in row.references]
                if not rows:
                    continue
                with start(create, series.nodes) as server:
                    for row in rows:
                        sample = row.measure(server, options.seconds)
                        results.samples.setdefault(row.name, {}).setdefault(name, []).append(sample)
                        show(f"run {run + 1} of {options.runs}, {row.name}, {name}: {describe(sample)}")


def parse_rows(text: str) -> set[str]:
    names = set(ROWS) if text == "all" else set(text.split(","))
    if unknown := names - ROWS.keys():
        raise argparse.ArgumentTypeError(f"{min(unknown)} is not a valid row; choose from {', '.join(ROWS)}")
    return names | {ROWS[name].requires for name in names if ROWS[name].requires}


def list_failures(results: Results) -> list[str]:
    """Judges only the last hub, because the others are there for comparison."""
    hub = results.hubs[-1]
    figures = [figure for figure in FIGURES if figure.row in results.samples]
    missed = [figure.title for figure in figures if results.judge(figure, hub, "must").startswith("no")]
    failed = [row for row, programs in results.samples.items() if any(sample.errors for sample in programs[hub])]
    return [f"limit missed: {title}" for title in missed] + [f"operations failed in the row {row}" for row in failed]


def print_table(options: argparse.Namespace, hubs: dict[str, list[str]]) -> None:
    """`hubs` has the name and the command of each hub."""
    references = {name for row in options.rows for name in ROWS[row].references} - set(options.without)
    notes = []
    if "mosquitto" in references and not (MOSQUITTO and shutil.which("mosquitto_sub")):
        references.remove("mosquitto")
        notes.append("mosquitto or mosquitto_sub not found; run: sudo apt-get install mosquitto mosquitto-clients")
        show(notes[-1])
    results = Results(list(hubs))
    with tempfile.TemporaryDirectory() as directory:
        programs = {"mosquitto": Mosquitto} if "mosquitto" in references else {}
        if "floor" in references:
            programs["floor"] = partial(Floor, program=compile_floor(Path(directory)))
        programs |= {name: partial(Hub, command=command) for name, command in hubs.items()}
        measure(results, programs, options)
    if options.json:
        write_json(results, options.json)
    print_figures(results)
    runs = "1 run" if options.runs == 1 else f"{options.runs} runs"
    print("", LEGEND.format(runs=runs), *notes, sep="\n")
    if options.threads:
        print_threads(results)
    if failures := list_failures(results):
        sys.exit("\n".join(failures))
