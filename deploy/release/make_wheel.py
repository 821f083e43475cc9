#!/usr/bin/env python3
"""Packages a built dpt as a wheel, and prints the wheel's path.

The wheel has no Python API: pip installs its programs in the environment's bin directory. See
https://packaging.python.org/en/latest/specifications/binary-distribution-format/.
"""

import argparse
import base64
import hashlib
import os
import pathlib
import re
import stat
import subprocess
import time
import zipfile

NAME = "dptune"
ROOT = pathlib.Path(__file__).resolve().parents[2]

METADATA = """\
Metadata-Version: 2.1
Name: {name}
Version: {version}
Summary: Fault-tolerant distributed prompt tuning
License: Apache-2.0
Provides-Extra: cuda
Requires-Dist: nvidia-cublas-cu12; sys_platform == "linux" and extra == "cuda"
Description-Content-Type: text/markdown

"""

# A wheel cannot hold a symbolic link. dpt acts as the program under whose name it runs.
LAUNCHER = b"""\
#!/bin/bash
script=$(readlink -f -- "$0")
exec -a "$0" "${script%/*}/dpt" "$@"
"""


def python_version(version):
    """Converts a version such as v1.2.3-rc.1 to the form of PEP 440."""
    match = re.fullmatch(r"v?(\d+(?:\.\d+)+)(?:-(alpha|beta|rc|dev)\.?(\d*))?", version)
    if not match:
        return "0+" + ".".join(re.findall("[a-z0-9]+", version.lower()))
    release, kind, number = match.groups()
    return release + ({"alpha": "a", "beta": "b", "rc": "rc", "dev": ".dev"}[kind] + (number or "0") if kind else "")


def platform_tag(program):
    """Returns the oldest platform on which a program for Linux, or for macOS on arm64, runs."""
    if not program.read_bytes().startswith(b"\x7fELF"):
        return "macosx_13_0_arm64"
    elf = subprocess.check_output(["readelf", "--file-header", "--version-info", program], text=True)
    glibc = max(17, *map(int, re.findall(r"GLIBC_2\.(\d+)", elf)))
    return f"manylinux_2_{glibc}_{'aarch64' if 'AArch64' in elf else 'x86_64'}"


def record(name, data):
    digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
    return f"{name},sha256={digest},{len(data)}\n"


def main(args):
    version = python_version(args.version)
    tag = "py3-none-" + platform_tag(args.program)
    scripts = f"{NAME}-{version}.data/scripts/"
    info = f"{NAME}-{version}.dist-info/"
    files = {
        scripts + "dpt": args.program.read_bytes(),
        scripts + "dpt-coord": LAUNCHER,
        scripts + "dpt-worker": LAUNCHER,
        info + "METADATA": METADATA.format(name=NAME, version=version).encode() + (ROOT / "README.md").read_bytes(),
        info + "WHEEL": f"Wheel-Version: 1.0\nGenerator: dpt\nRoot-Is-Purelib: false\nTag: {tag}\n".encode(),
        info + "licenses/LICENSE": (ROOT / "LICENSE").read_bytes(),
    }
    if args.licenses:
        for path in sorted(filter(pathlib.Path.is_file, args.licenses.rglob("*"))):
            files[f"{info}licenses/{path.relative_to(args.licenses)}"] = path.read_bytes()
    files[info + "RECORD"] = ("".join(record(*file) for file in files.items()) + info + "RECORD,,\n").encode()

    modified = time.gmtime(int(os.environ.get("SOURCE_DATE_EPOCH", time.time())))[:6]
    args.out.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(args.out / f"{NAME}-{version}-{tag}.whl", "w") as wheel:
        for name, data in files.items():
            entry = zipfile.ZipInfo(name, modified)
            entry.external_attr = (stat.S_IFREG | (0o755 if name.startswith(scripts) else 0o644)) << 16
            wheel.writestr(entry, data, zipfile.ZIP_DEFLATED)
    print(wheel.filename)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=pathlib.Path, help="package this build of dpt")
    parser.add_argument("version", help="give the wheel this version")
    parser.add_argument("out", type=pathlib.Path, help="write the wheel to this directory")
    parser.add_argument("--licenses", type=pathlib.Path, help="include the licenses in this directory")
    main(parser.parse_args())
