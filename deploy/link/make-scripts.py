#!/usr/bin/env python3
"""Writes the linker scripts beside it: the functions that idle programs run, as valgrind sees them. build.rs says what for.

    CARGO_PROFILE_RELEASE_STRIP=false cargo build --release --bins --features evenkeel-tests/load
    deploy/link/make-scripts.py target/release

It is worth doing again when `member-load` finds a program near its bar.
"""
import itertools
import os
import pathlib
import re
import subprocess
import sys
import tempfile

PROGRAMS = ["evenkeel-control-plane", "evenkeel-agent"]
built = pathlib.Path(sys.argv[1]).resolve()


def profile(folder):
    """Lets an agent join a control plane and both be idle for a while. What they ran is in FOLDER/PROGRAM.calls*."""
    for program in PROGRAMS:
        # They are killed in the end, so that valgrind writes as it goes. The command that makes a token is over in a moment.
        (folder / program).write_text(f"""#!/bin/sh
[ "$1" != token ] || exec '{built / program}' "$@"
exec valgrind -q --tool=callgrind --demangle=no --compress-strings=no --dump-every-bb=50000 \\
    --callgrind-out-file='{folder / program}.calls' '{built / program}' "$@"
""")
        (folder / program).chmod(0o755)
    load = "--nodes 6 --pods 30 --duration 65s --resident inf --control-plane-resident inf".split()
    subprocess.run([built / "member-load", *load], check=True, env={**os.environ, "EVENKEEL_BIN_DIR": str(folder)})


def functions(folder, program):
    """Name, bytes and whether it ran, of each. Names are without the hash at their end, which changes with every dependency."""
    calls = (file.read_text() for file in folder.glob(f"{program}.calls*"))
    run = {name for text in calls for name in re.findall(r"^fn=([^\s']+)", text, re.M)}
    symbols = subprocess.run(["nm", "-S", built / program], check=True, capture_output=True, text=True).stdout
    found = re.findall(r"^(\w+) (\w+) [tT] (\S+)$", symbols, re.M)
    # Functions that are alike are one, with all their names.
    places = {place for place, _, name in found if name in run}
    plain = re.compile(r"(?<=17h)[0-9a-f]{16}E.*")
    return sorted((plain.sub("", name), int(size, 16), place in places) for place, size, name in found)


def prefixes(functions, length):
    """The shortest beginnings of names that take in all that ran, and little else."""
    for prefix, group in itertools.groupby(functions, lambda function: function[0][:length]):
        group = list(group)
        hot = sum(size for _, size, ran in group if ran)
        cold = sum(size for _, size, ran in group if not ran)
        if not hot:
            continue
        # The instances of a generic function have one name.
        if cold <= hot / 4 + 512 or group[0][0] == group[-1][0]:
            yield prefix
        else:
            yield from prefixes(group, length + 1)


with tempfile.TemporaryDirectory() as folder:
    folder = pathlib.Path(folder)
    profile(folder)
    for program in PROGRAMS:
        names = "".join(f".text*.{prefix}*\n" for prefix in prefixes(functions(folder, program), len("_ZN") + 1))
        script = f"/* Written by make-scripts.py. */\nSECTIONS {{ .text.idle : {{ *(\n{names}) }} }} INSERT BEFORE .text;\n"
        pathlib.Path(__file__).with_name(f"{program}.ld").write_text(script)
