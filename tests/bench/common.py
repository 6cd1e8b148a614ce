"""Helper functions for the benchmarks of `scripts/bench`."""

import json
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def fail(message):
    sys.exit(f"bench: {message}")


def run(*command, explain=lambda: "", **options):
    """Runs the command and returns its standard output. If it fails, exits with its output followed by explain()."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, check=False, **options)
    if done.returncode != 0:
        fail(f"{' '.join(words)}: {(done.stdout + done.stderr).strip()}{explain()}")
    return done.stdout


def run_json(*command, **options):
    return json.loads(run(*command, **options))
