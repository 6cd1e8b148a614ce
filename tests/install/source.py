"""Names the source tree in the way that a package manager needs to install a client from git."""

import subprocess

from tests.harness.cluster import ROOT


def find_git_source(subject):
    """Returns the checkout's URL and its last commit, or reports that `subject` is not tested and returns None."""
    if not (ROOT / ".git").exists():
        print(f"NOT TESTED: {subject} from a git URL (requires a git checkout)")
        return None
    return ROOT.as_uri(), subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=ROOT, text=True).strip()
