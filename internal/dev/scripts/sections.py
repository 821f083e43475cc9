"""Updates the generated sections of the documentation, which are delimited by markers."""

import pathlib

ROOT = pathlib.Path(__file__).resolve().parents[3]


def write(name, text):
    """Replaces the section of that name on every page that shows it."""
    begin, end = f"<!-- begin {name} -->\n", f"<!-- end {name} -->\n"
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    showing = [page for page in pages if begin in page.read_text()]
    if not showing:
        raise SystemExit(f"no page has the section {name}; add its markers to a page in docs/results")

    for page in showing:
        before, rest = page.read_text().split(begin, 1)
        if end not in rest:
            raise SystemExit(f"{page}: found {begin.strip()} without {end.strip()}, want both")
        page.write_text(before + begin + text.strip("\n") + "\n" + end + rest.split(end, 1)[1])


def write_table(name, header, rows):
    """Replaces a section with a Markdown table."""
    lines = ["| " + " | ".join(map(str, row)) + " |" for row in [header, *rows]]
    lines.insert(1, "|---" * len(header) + "|")
    write(name, "\n".join(lines))


def cpu():
    """Returns the CPU model name."""
    for line in open("/proc/cpuinfo"):
        if line.startswith("model name"):
            return line.split(":", 1)[1].strip()
    return "unknown CPU"
