"""Updates the marker-delimited sections of BENCHMARKS.md, README.md and the results pages."""

import pathlib

FILE = pathlib.Path(__file__).resolve().parents[3] / "BENCHMARKS.md"
TITLE = "# Benchmarks\n"


def write(name, text, path=FILE):
    """Replaces the section of that name, or appends it. The other sections stay as they are."""
    path = pathlib.Path(path)
    begin, end = f"<!-- begin {name} -->\n", f"<!-- end {name} -->\n"
    whole = path.read_text() if path.exists() else TITLE
    section = begin + text.strip("\n") + "\n" + end
    if begin in whole:
        before, rest = whole.split(begin, 1)
        if end not in rest:
            raise SystemExit(f"{path}: found {begin.strip()} without {end.strip()}, want both")
        whole = before + section + rest.split(end, 1)[1]
    else:
        whole = whole.rstrip("\n") + "\n\n" + section
    path.write_text(whole)


def write_table(name, header, rows, path=FILE):
    """Replaces a section with a Markdown table."""
    lines = ["| " + " | ".join(map(str, row)) + " |" for row in [header, *rows]]
    lines.insert(1, "|---" * len(header) + "|")
    write(name, "\n".join(lines), path)


def write_result(name, header, rows):
    """Replaces a table of results on every page that shows it."""
    root = FILE.parent
    pages = [root / "README.md", root / "docs/results.md", *(root / "docs/results").rglob("*.md")]
    showing = [page for page in pages if f"<!-- begin {name} -->" in page.read_text()]
    if not showing:
        raise SystemExit(f"no page has the section {name}; add its markers to a page in docs/results")
    for page in showing:
        write_table(name, header, rows, page)


def cpu():
    """Returns the CPU model name."""
    for line in open("/proc/cpuinfo"):
        if line.startswith("model name"):
            return line.split(":", 1)[1].strip()
    return "unknown CPU"
