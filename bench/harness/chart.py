"""Draws the published chart: fencelock beside a common Redis lock of each language."""

from pathlib import Path

from matplotlib.figure import Figure

from harness.overview import format_figure, read_column, read_earlier_run, read_setup

# Each group has fencelock's client for one language, and the library to compare it with.
GROUPS = [
    {"fencelock-python": "Python: fencelock, blocking", "redis-py": "Python: redis-py"},
    {"fencelock-node": "Node: fencelock, native module", "redlock": "Node: redlock"},
    {"fencelock-go-wasm": "Go: fencelock, default (WebAssembly)", "redsync": "Go: redsync"},
    {"fencelock-jvm": "Java: fencelock", "redisson": "Java: Redisson"},
    {"fencelock-rust-async": "Rust: fencelock, Tokio", "rslock": "Rust: rslock"},
]
# The title, the measure whose median is shown, the unit, and the factor from µs to that unit.
PANELS = [
    ("Acquire and release a free lock", "M1", "µs", 1.0),
    ("Hand over to a waiting process", "M2", "ms", 0.001),
]
METHOD = "Medians; shorter is better. Most of the other libraries poll while they wait."
BLUE, GREY = "#1f5fa8", "#9aa5b1"


def draw(page: str, path: Path) -> None:
    """Draws the figures of the results page `page`, leaving out contenders that it lacks."""
    figure = Figure(figsize=(9, 4.6), layout="constrained")
    columns = [read_column(page, measure, "p50 µs", factor) for _, measure, _, factor in PANELS]
    rows = [
        (name, label, 2.6 * group_index + index)
        for group_index, group in enumerate(GROUPS)
        for index, (name, label) in enumerate(group.items())
        if all(name in column for column in columns)
    ]
    positions = [position for *_, position in rows]
    colours = [BLUE if name.startswith("fencelock") else GREY for name, *_ in rows]
    for index, ((title, _, unit, _), column) in enumerate(zip(PANELS, columns, strict=True)):
        axes = figure.add_subplot(1, len(PANELS), index + 1)
        values = [column[name] for name, *_ in rows]
        bars = axes.barh(positions, values, color=colours)
        axes.bar_label(bars, [f"{format_figure(value)} {unit}" for value in values], padding=4)
        axes.set_title(title, loc="left", fontsize=11, fontweight="bold")
        axes.set_yticks(positions, [label if index == 0 else "" for _, label, _ in rows])
        axes.set_xticks([])
        axes.tick_params(length=0)
        axes.margins(x=0.2)
        axes.invert_yaxis()
        axes.spines[["top", "right", "bottom"]].set_visible(False)
    setup = read_setup(page).partition(". ")[0].rstrip(".")
    for title, measure, *_ in PANELS:
        if earlier := read_earlier_run(page, measure):
            setup += f".\n{title}: measured on {earlier}"
    figure.supxlabel(f"{METHOD}\n{setup}.", fontsize=9)
    figure.savefig(path, dpi=110, metadata={"Software": None})
