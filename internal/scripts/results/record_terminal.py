"""Records the README's terminal session as an animated SVG.

    python record_terminal.py BIN_DIR banking77/train.csv

The commands run in a pseudo-terminal. The recording shows their real output, but shortens the waits.
"""

import csv
import fcntl
import html
import os
import pathlib
import pty
import struct
import sys
import tempfile
import termios

import pyte

COLUMNS, ROWS, LINE = 100, 26, 17
FRAMES, FRAME_SECONDS, PAUSE_SECONDS = 8, 0.4, 4
COMMANDS = [
    "dpt train --nodes 4 --task cb --prompt-length 20 --steps 60 --eval-every 20 --out runs/cb",
    "dpt train --data train.csv --text-column text --label-column category --out runs/support",
    "dpt predict runs/support 'My card still has not arrived'",
]


def screens(command):
    """Runs a command on an empty screen, and returns the screen after each write."""
    screen = pyte.Screen(COLUMNS, ROWS)
    stream = pyte.ByteStream(screen)
    stream.feed(f"$ {command}\r\n".encode())
    seen = [screen.display]
    pid, terminal = pty.fork()
    if pid == 0:
        fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
        os.execvp("sh", ["sh", "-c", command])
    try:
        while data := os.read(terminal, 1 << 16):
            stream.feed(data)
            if screen.display != seen[-1]:
                seen.append(screen.display)
    except OSError:  # Linux reports the end of a pseudo-terminal as an error.
        pass
    if os.waitpid(pid, 0)[1]:
        raise SystemExit("\n".join(seen[-1]))
    return seen


def svg(frames):
    """Stacks the frames vertically and scrolls from one to the next."""
    width, height, total = 8 * COLUMNS + 24, LINE * ROWS + 20, sum(seconds for _, seconds in frames)
    keys, texts, elapsed = [], [], 0
    for i, (lines, seconds) in enumerate(frames):
        keys.append(f"{100 * elapsed / total:.2f}%{{transform:translateY({-i * height}px)}}")
        elapsed += seconds
        texts += [f'<text x="12" y="{i * height + 22 + LINE * row}">{html.escape(line.rstrip())}</text>'
                  for row, line in enumerate(lines) if line.strip()]
    return "\n".join([
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}">',
        "<style>text{font:13px ui-monospace,'DejaVu Sans Mono',monospace;fill:#e6edf3;white-space:pre}",
        f"g{{animation:play {total:.1f}s step-end infinite}}@keyframes play{{{''.join(keys)}}}</style>",
        '<rect width="100%" height="100%" rx="6" fill="#0d1117"/><g>', *texts, "</g></svg>", ""])


def main():
    out = pathlib.Path(__file__).resolve().parents[3] / "docs/images/terminal.svg"
    os.environ.update(PATH=os.path.abspath(sys.argv[1]) + os.pathsep + os.environ["PATH"], TERM="xterm")
    rows, frames = list(csv.reader(open(sys.argv[2], newline=""))), []
    with tempfile.TemporaryDirectory() as work, open(f"{work}/train.csv", "w", newline="", buffering=1) as sample:
        os.chdir(work)
        csv.writer(sample).writerows(rows[:1] + rows[1::10])
        for command in COMMANDS:
            *progress, last = screens(command)
            frames += [(s, FRAME_SECONDS) for s in progress[::1 + len(progress) // FRAMES]] + [(last, PAUSE_SECONDS)]
    out.write_text(svg(frames))


if __name__ == "__main__":
    main()
