"""Takes the screenshots in README.md. Run it through `scripts/pictures --readme`.

usage: python3 -m tests.harness.screenshots DIRECTORY
"""

import json
import math
import pathlib
import random
import subprocess
import sys
import tempfile
import time

from tests.harness.browser import PROGRAM, Browser
from tests.harness.cluster import ENVIRONMENT, IMPATIENT, Cluster

CHART_SECONDS = 300  # The dashboard's charts cover five minutes if the gateway has been running for that long.
BATCHES_PER_SECOND = 5
SIMULATION = "raftsim --seed 2 --nodes 3 --time 20 --profile crash"


def generate_orders():
    """Yields the topics, keys and data of an endless series of records that look like the events of a web shop."""
    chance = random.Random(1)
    for order in range(48000, sys.maxsize):
        yield "orders", order, {"items": chance.randint(1, 6)}
        yield "payments", order - 7, {"cents": chance.randint(5, 240) * 100 - 1}
        if chance.random() < 0.8:
            yield "shipments", order - 315, {"to": chance.choice(["US", "DE", "JP", "BR", "CA"])}


def disconnect_follower(cluster):
    leader = cluster.wait_leader()
    follower = next(name for name in reversed(cluster.names) if name != leader)
    cluster.run("fault", "disconnect", follower, "--for", f"{CHART_SECONDS // 12}s")


def restart_leader(cluster):
    cluster.kill(cluster.wait_leader())
    cluster.run("start")


def set_cursors(cluster):
    last = cluster.status()["commit_lsn"]
    cluster.run("cursor", "set", "billing", last - 20)
    cluster.run("cursor", "set", "search-index", last - 2500)


def capture_dashboard(browser, file):
    """Shows a cluster under a varying load, after a follower was disconnected and the leader was killed."""
    with Cluster(3, start=False, election_timeout=IMPATIENT) as cluster:
        for name in cluster.names:
            cluster.configure(name, "debug", faults=True)
        cluster.run("start")
        cluster.run("retention", "set", "--age", "30d", "--yes")
        browser.set_viewport(1280, 1024, "light")
        # The page opens before the load ends, so that its chart does not end with an idle period.
        incidents = [(0.3, disconnect_follower), (0.7, restart_leader), (0.9, set_cursors),
                     (0.91, lambda cluster: browser.call("Page.navigate", url=cluster.url() + "/"))]
        orders = generate_orders()
        with subprocess.Popen(["raftctl", "append", "--format", "jsonl"], cwd=cluster.dir, env=ENVIRONMENT, text=True,
                              stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as writer:
            start, previous = time.monotonic(), 0
            while (progress := (time.monotonic() - start) / CHART_SECONDS) < 1:
                if incidents and progress > incidents[0][0]:
                    incidents.pop(0)[1](cluster)
                rate = 90 + 50 * progress + 30 * math.sin(progress * 11) + 9 * math.sin(progress * 47)
                for _ in range(round(rate * (progress - previous) * CHART_SECONDS)):
                    topic, order, data = next(orders)
                    line = {"topic": topic, "key": f"order-{order}", "data": json.dumps(data)}
                    print(json.dumps(line), file=writer.stdin)
                writer.stdin.flush()
                previous = progress
                time.sleep(1 / BATCHES_PER_SECOND)
            browser.wait("['#rate .election', '#records td', '#topics td', '#cursors td', '#events td']"
                         ".every((part) => document.querySelector(part))", "a complete dashboard")
            browser.screenshot(file)


def capture_simulation(browser, file):
    with tempfile.TemporaryDirectory() as directory:
        page = pathlib.Path(directory, "run.html")
        subprocess.run([*SIMULATION.split(), "--html", page], env=ENVIRONMENT, stdout=subprocess.DEVNULL, check=True)
        browser.set_viewport(1280, 640, "light")
        browser.open(page.as_uri())
        # Selects a later election. At the first election, the logs at the bottom of the page are still empty.
        browser.run("choose(events.filter((event) => event.kind === 'elected')[1])")
        browser.run("set_range(0, end / 4)")  # The faults are at the start of the run, and the rest is mostly idle.
        browser.run("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
        browser.screenshot(file)


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    if PROGRAM is None:
        sys.exit("cannot take screenshots: no browser was found; install chromium-headless-shell")
    directory = pathlib.Path(sys.argv[1])
    with Browser() as browser:
        browser.call("Emulation.setScrollbarsHidden", hidden=True)
        for name, capture in (("simulator.png", capture_simulation), ("dashboard.png", capture_dashboard)):
            capture(browser, directory / name)
            print(directory / name, flush=True)


if __name__ == "__main__":
    main()
