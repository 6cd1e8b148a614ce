"""Implements `scripts/bench --scaling`: measures the cost of more members, of readers and of network delays."""

from functools import partial

from tests.bench import appends
from tests.bench.appends import MANY, SINGLE, median
from tests.bench.publish import conditions, number, table

SIZES = [(1, 0), (3, 0), (5, 0), (7, 0), (3, 2)]  # voters and learners
ROUND_TRIPS_MS = [(0, 0), (2, 2), (2, 70), (70, 70)]  # from the leader to each of two followers


def measure_reads(bench, cluster):
    """Reads the complete log from the leader and from a learner, and measures the CPU time that the leader uses."""
    bench.activate(cluster)
    leader, found = cluster.leader(), {}
    for role, name in ("leader", leader), ("learner", cluster.names[-1]):
        before = cluster.usage()["cpu_s " + leader]
        found[role] = cluster.read(name)
        found[role]["leader_cpu_s"] = cluster.usage()["cpu_s " + leader] - before
    return found


def measure_delays(bench, cluster, round_trips_ms):
    bench.activate(cluster)
    leader = cluster.leader()
    for name, round_trip_ms in zip((name for name in cluster.names if name != leader), round_trips_ms):
        cluster.ctl("fault", "clear", name)
        if round_trip_ms:
            cluster.ctl("fault", "delay", name, f"{round_trip_ms * 500}us", "--for", "1h")  # in each direction
    single, many = (bench.run_raftd(cluster, "client", *load) for load in (SINGLE, MANY))
    return {"round_trips_ms": round_trips_ms, "single": single, "many": many}


def measure(options, programs, work):
    facts = appends.describe(options, programs, work)
    with appends.Bench(options, programs, work) as bench:
        clusters = {f"{voters}+{learners}": bench.start(f"v{voters}l{learners}", "--nodes", voters, "--learners",
                                                        learners, has_faults=True)
                    for voters, learners in SIZES}
        systems = {size: partial(bench.run_raftd, cluster, "client") for size, cluster in clusters.items()}
        single, many = bench.compare(systems, *SINGLE), bench.compare(systems, *MANY)
        reads = measure_reads(bench, clusters["3+2"])
        for cluster in clusters.values():
            bench.read_back(cluster)
        delays = [measure_delays(bench, clusters["3+0"], each) for each in ROUND_TRIPS_MS]
    facts["runs that began on a restless machine"] = bench.noisy_runs
    return {"facts": facts, "single": single, "many": many, "reads": reads, "delays": delays, "missed": []}


def ratio(value, reference):
    return f"{value / reference:.2f} x"


def format_members(found):
    columns = {"Latency": ("single", "p50_us"), "Append rate": ("many", "per_second"),
               "Total CPU": ("many", "cpu_s_each"), "Leader CPU": ("many", "leader_cpu_s_each")}
    rows = []
    for voters, learners in SIZES:
        ratios = [ratio(median(found[load][f"{voters}+{learners}"], key), median(found[load]["3+0"], key))
                  for load, key in columns.values()]
        rows.append([str(voters), str(learners), *ratios])
    return table(["Voters", "Learners", *columns], rows)


def format_reads(reads):
    rows = [[role, ratio(read["megabytes_per_second"], reads["leader"]["megabytes_per_second"]),
             f"{read['leader_cpu_s'] * 1e12 / read['bytes']:,.0f}"] for role, read in reads.items()]
    return table(["Member that serves the read", "Read rate", "Leader CPU per GB (ms)"], rows)


def format_delays(delays):
    undelayed, *others = delays
    rows = [[" and ".join(map(str, each["round_trips_ms"])),
             number((each["single"]["p50_us"] - undelayed["single"]["p50_us"]) / 1000),
             ratio(each["many"]["per_second"], undelayed["many"]["per_second"])] for each in others]
    return table(["Added round trip to each follower (ms)", "Added latency (ms)", "Append rate, against no delay"],
                 rows)


def sections(found):
    """The tables are relative, because docs/reference/performance.md has the absolute figures for the same loads."""
    return {("docs/guides/scaling.md", name): lines for name, lines in {
        "conditions": conditions(found), "members": format_members(found), "reads": format_reads(found["reads"]),
        "delays": format_delays(found["delays"])}.items()}
