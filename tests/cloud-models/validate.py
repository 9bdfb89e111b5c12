"""Validates the traffic that the simulated cloud has recorded against the providers' own API models.

Usage: validate.py PACKAGES TRAFFIC

PACKAGES is a directory with the packages of requirements.txt, and TRAFFIC the directory of EVENKEEL_CLOUD_TRAFFIC.
"""

import json
import sys
from collections import Counter
from pathlib import Path

from aws import Aws
from azure_rm import Azure
from exchange import Exchange
from gke import Gke


def main(packages: Path, traffic: Path) -> int:
    providers: list[Aws | Azure | Gke] = [Aws(packages), Azure(packages), Gke(packages)]
    counts: Counter[str] = Counter()
    findings: set[str] = set()
    for file in traffic.glob("*.jsonl"):
        # A test that is killed can leave a partial last line.
        for line in set(file.read_text().split("\n")[:-1]):
            exchange = Exchange(**json.loads(line))
            provider = next((one for one in providers if one.handles(exchange)), None)
            if provider:
                name = type(provider).__name__
                counts[name] += 1
                findings.update(f"{name}: {one}" for one in provider.check(exchange))
    findings.update(
        f"{name}: no traffic was recorded"
        for name in (type(one).__name__ for one in providers)
        if not counts[name]
    )
    for finding in sorted(findings):
        print(finding)
    print(f"exchanges checked: {dict(counts)}; findings: {len(findings)}")
    return bool(findings)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2])))
