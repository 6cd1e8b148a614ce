"""Tests the files of a release: the build is reproducible and ignores untracked files, the archive and the wheel work
without installation, lintian accepts the Debian packages, and members run under their systemd units in a separate
system.

usage: python3 -m tests.install.package_test TREE PRESET
"""

import contextlib
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time
import zipfile

from tests.harness.cluster import BASE_PORT, stop_processes_in
from tests.harness.s3_server import Garage, StubServer, find_program
from tests.install.own_system import OwnSystem, Unavailable, until

TREE, PRESET = pathlib.Path(sys.argv[1]).resolve(), sys.argv[2]
UNIT = TREE / "debian/raftd@.service"
HOME = "/var/lib/raftd/demo"
# The end-to-end tests that run in the unit's sandbox. In other tests, raftctl performs operations that the sandbox
# forbids, such as changing a file's owner.
SANDBOXED_TESTS = ("snapshot", "reload", "failover")


def step(description):
    print(f"{time.strftime('%H:%M:%S')} {description}", flush=True)


def package(into):
    done = subprocess.run([TREE / "scripts" / "package", "--preset", PRESET, "--into", into], text=True,
                          stdout=subprocess.PIPE, check=True)
    return {pathlib.Path(path).name: pathlib.Path(path).read_bytes() for path in done.stdout.splitlines()}


@contextlib.contextmanager
def untracked_files():
    """Adds a file to each directory that is packaged. Git ignores the files, so a concurrent lint does not see them."""
    directories = "client/javascript", "client/python/raftd", "docs", "examples", "include/raftd"
    files = [TREE / directory / "untracked.pyc" for directory in directories] if (TREE / ".git").exists() else []
    try:
        for file in files:
            file.write_text("secret\n")
        yield
    finally:
        for file in files:
            file.unlink(missing_ok=True)


def check_bundled_libraries(tree):
    """Checks that the programs take only the runtime libraries of C and C++ from the system."""
    for program in (tree / "bin").iterdir():
        found = dict(re.findall(r"(\S+) => (.*)", subprocess.check_output(["ldd", program], text=True)))
        from_system = {name.split(".")[0] for name, path in found.items() if not path.startswith(str(tree))}
        assert from_system <= {"libc", "libm", "libgcc_s", "libstdc++"}, f"{program.name} needs {from_system}"
        # The system's libcurl must get the system's OpenSSL, which may be newer.
        assert not {"libssl.so.3", "libcrypto.so.3"} & found.keys(), f"{program.name} loads OpenSSL"
        symbols = subprocess.check_output(["nm", "--dynamic", program], text=True)
        assert not re.search(r" (SSL|EVP)_", symbols), f"{program.name} shares symbols with OpenSSL"

    licenses = " ".join(path.name for path in (tree / "licenses").iterdir())
    libraries = [path.name.split(".")[0].removeprefix("lib") for path in (tree / "lib").glob("*.so*")]
    for name in *libraries, "libssl", "boost", "cli11", "nlohmann", "Apache-2.0":
        assert name in licenses, f"no license for {name} in {licenses}"


def check_archive_links(tree):
    """Checks that the archive has every file that its pages link to."""
    missing = [f"{page.relative_to(tree)}: {link}" for page in tree.rglob("*.md")
               for link in re.findall(r"\]\(([\w./-]+)[#)]", page.read_text()) if not (page.parent / link).exists()]
    assert not missing, f"broken links in the archive: {missing}"


def check_archive(archive, wheel, work):
    """Unpacks the archive in the new directory `work`, and uses its programs with both copies of the Python client."""
    work.mkdir()
    subprocess.run(["tar", "-xf", archive, "-C", work], check=True)
    tree = work / archive.name.removesuffix(".tar.gz")
    check_bundled_libraries(tree)
    check_archive_links(tree)
    with zipfile.ZipFile(wheel) as files:
        assert any(name.endswith("/LICENSE") for name in files.namelist()), files.namelist()

    def run(*words, **variables):
        return subprocess.check_output(words, cwd=work, env={"PATH": str(tree / "bin"), **variables}, text=True)

    try:
        for port, (name, *flags) in enumerate([("plain",), ("secure", "--tls")], BASE_PORT + 1):
            run("raftctl", "init", name, "--nodes", "1", "--base-port", str(port), *flags)
            run("raftctl", "--cluster", name, "start")
            assert run("raftctl", "--cluster", name, "append", "hello") == "1\n"

        for client in tree / "client/python", wheel:
            program = f"import raftd; raftd.Log('http://127.0.0.1:{BASE_PORT + 201}').append('python')"
            run(sys.executable, "-S", "-c", program, PYTHONPATH=str(client))
        assert run("raftctl", "--cluster", "plain", "tail").split() == ["hello", "python", "python"]

        with StubServer() as server:
            run("raftctl", "--cluster", "secure", "snapshot", "save", "--into", server.location("backup"),
                **server.environment)
            assert server.list("backup")
    finally:
        stop_processes_in(work)


def check_units():
    for unit in TREE.glob("debian/*.service"):
        exposure = subprocess.run(["systemd-analyze", "security", "--offline=yes", "--threshold=15", unit], text=True,
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
        assert exposure.returncode == 0, exposure.stdout
    page = (TREE / "docs/reference/operations.md").read_text()
    table = re.search(r"^\| `raftd` \|.*?\n\n", page, re.M | re.S).group(0)
    codes = set(re.findall(r"^\| (\d+) ", table, re.M)) - {"0", "1", "134"}
    prevented = re.search(r"^RestartPreventExitStatus=(.*)$", UNIT.read_text(), re.M).group(1)
    assert set(prevented.split()) == codes, f"RestartPreventExitStatus is {prevented}, expected {codes}"


def check_unsupported_upgrade():
    """Installs stand-ins for the package, which have only its preinst and one file, below a temporary root."""
    with tempfile.TemporaryDirectory() as directory:
        root, source, file = (pathlib.Path(directory) / name for name in ("root", "source", "raftd.deb"))
        root.mkdir()
        (source / "DEBIAN").mkdir(parents=True)
        shutil.copy(TREE / "debian/raftd.preinst", source / "DEBIAN/preinst")
        (source / "DEBIAN/preinst").chmod(0o755)

        def dpkg(*arguments):
            return subprocess.run(["dpkg", f"--root={root}", f"--log={directory}/log", "--force-script-chrootless",
                                   "--force-not-root", "--force-bad-path", *arguments],
                                  text=True, capture_output=True, check=False)

        def install(version):
            (source / "DEBIAN/control").write_text(
                f"Package: raftd\nVersion: {version}\nArchitecture: all\nMaintainer: none\nDescription: none\n")
            (source / "version").write_text(version)
            subprocess.run(["dpkg-deb", "--build", source, file], capture_output=True, check=True)
            return dpkg("--install", file)

        assert install("0.3.0-1~deb12").returncode == 0
        refused = install("0.4.0-1~deb12")
        assert refused.returncode != 0 and "apt remove raftd" in refused.stderr, refused
        assert (root / "version").read_text() == "0.3.0-1~deb12"
        assert dpkg("--remove", "raftd").returncode == 0
        for version in "0.4.0~dev-1~deb12", "0.4.0-1~deb12", "0.10.0-1~deb12":
            assert install(version).returncode == 0, version


class Members:
    """A three-member cluster that runs under systemd."""

    def __init__(self, system):
        self.system = system
        # Shorten the watchdog timeout for the test.
        self.write("/run/systemd/system/raftd@demo-n1.service.d/test.conf", "[Service]\nWatchdogSec=5\n")
        self.write("/run/systemd/system/raftgate@demo-n2.service.d/test.conf", "[Service]\nWatchdogSec=10\n")
        self.write("/run/systemd/system/raftd-saver@demo.service.d/test.conf", "[Service]\nWatchdogSec=20\n")
        system.run("systemctl", "daemon-reload")
        page = (TREE / "docs/guides/running.md").read_text()
        blocks = re.findall(r"^```sh\n(.*?)^```", page, re.M | re.S)
        system.run("sh", "-exc", next(block for block in blocks if HOME in block).replace("sudo ", ""))

    def unit(self, number):
        return f"raftd@demo-n{number}.service"

    def write(self, path, text):
        self.system.run("sh", "-c", 'mkdir -p "${1%/*}" && printf %s "$2" >>"$1"', "sh", path, text)

    def show(self, number, name):
        return self.system.run("systemctl", "show", "-P", name, self.unit(number)).stdout.strip()

    def raftctl(self, *words, **options):
        return self.system.run("raftctl", "--cluster", HOME, *words, **options).stdout


def check_members(members):
    system = members.system
    assert members.raftctl("append", "hello") == "1\n"
    until(lambda: any(members.show(n, "StatusText").startswith("leader (term ") for n in (1, 2, 3)),
          "the leader reports its role")
    until(lambda: any(members.show(n, "StatusText").startswith("following n") for n in (1, 2, 3)),
          "a follower reports its role")
    assert system.run("stat", "-c", "%U %a", f"{HOME}/n1/raftd.log").stdout == "raftd 600\n"

    step("each member has a gateway, which runs as a separate user")
    query = "import raftd; print(next(iter(raftd.Log('http://127.0.0.1:7301').tail('first'))).data)"
    until(lambda: "hello" in system.run("/usr/bin/python3", "-c", query, check=False).stdout,
          "the gateway of n1 responds")
    gateways = [f"raftgate@demo-n{n}" for n in (1, 2, 3)]
    until(lambda: system.run("systemctl", "is-active", *gateways, check=False).stdout == "active\n" * 3,
          "all gateways are active")
    pid = system.run("systemctl", "show", "-P", "MainPID", "raftgate@demo-n1").stdout.strip()
    assert system.run("stat", "-c", "%U", f"/proc/{pid}").stdout == "raftgate\n"
    as_gateway = "setpriv", "--reuid=raftgate", "--regid=raftgate", "--groups=raftd"
    assert system.run(*as_gateway, "cat", f"{HOME}/n1/data/identity.toml", check=False).returncode != 0

    step("the services refuse other users")
    as_stranger = "setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"
    for words in ("/usr/bin/python3", "-c", query), ("raftctl", "tail", "--endpoint", "127.0.0.1:7201"):
        assert "user 65534, who is not listed" in system.run(*as_stranger, *words, check=False).stdout

    step("the backup unit creates a valid backup")
    system.run("systemctl", "start", "raftd-backup@demo")
    system.run("raftctl", "snapshot", "verify", "/var/backups/raftd/demo")

    step("systemd restarts a member that hangs")
    system.run("kill", "-STOP", members.show(1, "MainPID"))
    until(lambda: members.show(1, "NRestarts") == "1", "the watchdog restarts n1")
    members.raftctl("wait", "healthy")

    step("systemd restarts a gateway that hangs")
    system.run("systemctl", "kill", "--signal", "STOP", "raftgate@demo-n2")
    until(lambda: "Watchdog timeout" in system.run("journalctl", "--unit", "raftgate@demo-n2").stdout,
          "the watchdog notices the gateway")
    until(lambda: system.run("systemctl", "is-active", "raftgate@demo-n2", check=False).stdout == "active\n",
          "the gateway runs again")

    step("systemd does not restart a member with invalid settings")
    members.write(f"{HOME}/n2/raftd.toml", "nonsense = 1\n")
    assert system.run("systemctl", "restart", members.unit(2), check=False).returncode != 0
    assert members.show(2, "ActiveState") == "failed" and members.show(2, "NRestarts") == "0"
    assert members.show(2, "ExecMainStatus") == "2"
    assert members.raftctl("append", "without it") == "2\n"

    step("raftctl uses systemctl for members that run under systemd")
    assert f"systemctl stop {members.unit(3)}" in members.raftctl("stop", "n3")
    until(lambda: members.show(3, "ActiveState") == "inactive", "n3 is down")
    assert f"systemctl start {members.unit(3)}" in members.raftctl("start", "n3")
    assert members.show(3, "ActiveState") == "active"

    system.run("systemctl", "reload", members.unit(3))
    until(lambda: " reloaded " in system.run("cat", f"{HOME}/n3/raftd.log").stdout, "n3 has reloaded its settings")


def check_start_limit(members):
    system, unit = members.system, members.unit(3)

    def crash():
        """Kills n3, and returns True if systemd has restarted it."""
        pid = members.show(3, "MainPID")
        system.run("kill", "-KILL", pid)
        until(lambda: members.show(3, "ActiveState") == "failed"
              or members.show(3, "MainPID") not in (pid, "0") and members.show(3, "ActiveState") == "active",
              "systemd reacts to the crash")
        return members.show(3, "ActiveState") == "active"

    step("manual starts do not count toward the start limit, even if they fail")
    for _ in range(7):
        system.run("systemctl", "restart", unit)
        assert system.run("systemctl", "start", members.unit(2), check=False).returncode != 0
    system.run("sed", "-i", "/^nonsense/d", f"{HOME}/n2/raftd.toml")
    system.run("systemctl", "start", members.unit(2))

    step("a member that has crashed can be restarted manually, and one that keeps crashing stays down")
    assert all(crash() for _ in range(5))
    system.run("systemctl", "restart", unit)
    assert [crash() for _ in range(6)] == [True] * 5 + [False]
    members.raftctl("start", "n3")


def check_upgrade(members, package):
    step("an upgrade loads the new units and restarts no member")
    system, pid = members.system, members.show(1, "MainPID")
    system.run("sed", "-i", "s/^Description=.*/Description=old/", members.show(1, "FragmentPath"))
    system.run("systemctl", "daemon-reload")
    system.run("dpkg", "-i", package)
    assert members.show(1, "Description") != "old" and members.show(1, "MainPID") == pid


def check_library(system):
    """Builds and runs an application with the installed shared library."""
    examples, program = "/usr/share/doc/libraftd-dev/examples", "/run/append"
    flags = "$(pkg-config --cflags --libs raftd-shared)"
    system.run("sh", "-exc", f"c++ -std=c++20 {examples}/append.cpp -o {program} {flags}")
    assert re.search(r"libraftd\.so\.\S+ => /", system.run("ldd", program).stdout)
    assert "3" in system.run(program, "127.0.0.1:7201", "from C++").stdout


def check_saver(members):
    if not all(map(find_program, Garage.programs)):
        print("NOT TESTED: the saver's unit (needs Garage and nginx)")
        return
    system, unit, settings = members.system, "raftd-saver@demo", "/etc/raftd/saver-demo.env"

    def has_state(name, state):
        return lambda: system.run("systemctl", "show", "-P", name, unit).stdout.strip() == state

    step("the saver's unit backs up a cluster with TLS")
    for words in (["stop"], ["tls", "init"], ["start"]):
        members.raftctl(*words)
    system.join_network()
    with Garage() as server:
        members.write("/etc/raftd/ca.crt", pathlib.Path(server.environment["AWS_CA_BUNDLE"]).read_text())
        page = (TREE / "docs/guides/backups.md").read_text()
        script = re.search(r"^```sh test=saver\n(.*?)^```", page, re.M | re.S)[1].replace("sudo ", "")
        variables = {**server.environment, "AWS_CA_BUNDLE": "/etc/raftd/ca.crt"}
        assignments = "".join(f"{name}={value}\n" for name, value in variables.items() if "FILE" not in name)
        system.run("sh", "-exc", re.sub(r"(^AWS_.*\n)+", assignments, script, flags=re.M))
        assert system.run("stat", "-c", "%U %a", settings).stdout == "root 600\n"
        lsn = members.raftctl("append", "saved").strip()
        until(lambda: f"backup: restorable up to LSN {lsn}, up to date, checked " in members.raftctl("status"),
              "the saver reports the record")
        assert f'raftd_backup_lsn{{cluster="demo"}} {lsn}\n' in members.raftctl("debug", "metrics")
        until(lambda: "backup" in members.raftctl("cursor", "list"), "the saver has set its hold")
        until(lambda: f"up to LSN {lsn}" in system.run("journalctl", "--unit", unit).stdout, "the journal has the LSN")

        step("the saver notifies the watchdog, which restarts it if it hangs")
        notified_at = system.run("systemctl", "show", "-P", "WatchdogTimestampMonotonic", unit).stdout.strip()
        until(lambda: not has_state("WatchdogTimestampMonotonic", notified_at)(), "the next notification")
        assert has_state("NRestarts", "0")() and has_state("SubState", "running")()
        system.run("systemctl", "kill", "--signal", "STOP", unit)
        until(has_state("SubState", "auto-restart"), "the watchdog ends the saver")
        system.run("systemctl", "restart", unit)

        step("systemd restarts the saver after a crash, but not with invalid settings")
        system.run("systemctl", "kill", "--signal", "KILL", unit)
        until(has_state("SubState", "auto-restart"), "the saver waits for its restart")
        system.run("sed", "-i", "s/--keep/--nonsense/", settings)
        system.run("systemctl", "restart", unit)
        until(has_state("ActiveState", "failed"), "the unit fails")
        system.run("sed", "-i", "s/--nonsense/--keep/", settings)
        system.run("systemctl", "start", unit)  # check_removal() finds the unit running.


def check_sandbox(system):
    """Runs end-to-end tests with the sandbox settings of raftd@.service."""
    system.run("mkdir", "-p", "/srv/raftd/tests")
    system.run("cp", "-r", *(TREE / "tests" / name for name in ("__init__.py", "e2e", "harness")), "/srv/raftd/tests/")
    section = re.sub(r"^(Exec\w+|Type|Restart\w*|WatchdogSec)=.*\n", "", UNIT.read_text(), flags=re.M)
    for test in SANDBOXED_TESTS:
        [script] = TREE.glob(f"tests/e2e/*/{test}_test.py")
        step(f"e2e.{test} under the unit's filter")
        text = section.replace("[Service]\n", "[Service]\nType=oneshot\nEnvironment=RAFTD_BUILD=/usr/bin\n"
                               "Environment=PYTHONPATH=/srv/raftd\n"
                               f"ExecStart=/usr/bin/python3 -B -m tests.e2e.{script.parent.name}.{script.stem}\n"
                               f"StandardOutput=append:/run/{test}.log\nStandardError=append:/run/{test}.log\n")
        system.run("sh", "-c", 'printf %s "$1" >"$2"', "sh", text, f"/run/systemd/system/test-{test}.service")
        system.run("systemctl", "daemon-reload")
        done = system.run("systemctl", "start", f"test-{test}", check=False)
        output = system.run("cat", f"/run/{test}.log").stdout
        assert done.returncode == 0 and re.search(r"^OK", output, re.M), output + done.stdout


def check_removal(members):
    step("purging stops the units, names the other processes and keeps the data")
    system = members.system
    system.run("rm", "-f", "/usr/sbin/policy-rc.d")  # Container images use this file to prevent all actions on units.
    system.run("systemctl", "enable", "--now", "raftd-backup@demo.timer")
    system.run("sh", "-c", "raftctl init /root/manual --nodes 1 --base-port 8101 && cd /root/manual && raftctl start")
    output = system.run("dpkg", "--purge", "raftd").stdout
    assert f"{HOME}/n1" in output and f"{HOME}/n3" in output and f"stopping {members.unit(3)}" in output, output
    running = system.run("pgrep", "-x", "raftd|raftgate|raftctl").stdout.split()
    assert len(running) == 2 and sorted(re.findall(r"kill (\d+)", output)) == sorted(running), (running, output)
    assert system.run("find", "/etc/systemd/system", "-name", "raft*").stdout == ""
    system.run("test", "-e", f"{HOME}/n1/data/identity.toml")


def check_links(package, directory):
    """Checks that the installed pages can reach each other and the examples."""
    subprocess.run(["dpkg-deb", "-x", package, directory], check=True)
    installed = pathlib.Path(directory, "usr/share/doc/raftd")
    for page in (TREE / "README.md", *(TREE / "docs").rglob("*.md")):
        for link in re.findall(r"\]\(([\w./-]+)[#)]", page.read_text()):
            target = (page.parent / link).resolve()
            if target.is_relative_to(TREE / "docs") or target.is_relative_to(TREE / "examples"):
                assert (installed / target.relative_to(TREE)).exists(), f"{page.name} links to the missing {link}"


def main():
    missing = [tool for tool in ("dh", "lowdown", "lintian", "systemd-analyze") if shutil.which(tool) is None]
    if missing:
        print(f"NOT TESTED: Debian packages (missing: {' '.join(missing)})")
        return
    check_units()
    check_unsupported_upgrade()
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        step("build the packages twice, the second time next to untracked files")
        first = package(f"{directory}/first")
        with untracked_files():
            again = package(f"{directory}/again")
        assert first == again, f"different bytes: {[name for name in first if first[name] != again.get(name)]}"
        step("the archive and the wheel")
        [archive], [wheel] = (pathlib.Path(directory, "first").glob(name) for name in ("*.tar.gz", "*.whl"))
        check_archive(archive, wheel, pathlib.Path(directory, "with space"))

        packages = sorted(pathlib.Path(directory, "first").glob("*.deb"))
        headers = next(path for path in packages if path.name.startswith("libraftd-dev"))
        needs = subprocess.run(["dpkg-deb", "-f", headers, "Depends"], text=True, stdout=subprocess.PIPE, check=True)
        assert re.search(r"\blibboost1\.\d+-dev,", needs.stdout), f"no versioned Boost dependency in {needs.stdout}"
        symbols = next(path for path in packages if path.name.startswith("raftd-dbgsym"))
        subprocess.run(["dpkg-deb", "-x", symbols, f"{directory}/symbols"], check=True)
        debug_files = list(pathlib.Path(directory, "symbols").glob("usr/lib/debug/.build-id/*/*.debug"))
        assert len(debug_files) == 4, f"expected one file for each program: {debug_files}"
        for path in debug_files:
            assert b".debug_line" in subprocess.check_output(["readelf", "-SW", path]), f"no line numbers in {path}"
        check_links(next(path for path in packages if path.name.startswith("raftd_")), f"{directory}/files")
        step("lintian")
        output = subprocess.run(["lintian", "--fail-on", "error,warning", "--allow-root", *packages], text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
        assert output.returncode == 0, output.stdout
        try:
            with OwnSystem() as system:
                step("installed")
                system.run("dpkg", "-i", *(path for path in packages if "dbgsym" not in path.name))
                version = system.run("raftd", "--version").stdout.split()[1].replace("-", "~")  # as in scripts/package
                assert all(f"_{version}-1~deb" in path.name for path in packages), f"{version} in {packages}"
                members = Members(system)
                check_members(members)
                check_start_limit(members)
                step("an application with the shared library")
                check_library(system)
                check_sandbox(system)
                check_saver(members)
                check_upgrade(members, next(path for path in packages if path.name.startswith("raftd_")))
                check_removal(members)
        except Unavailable as reason:
            print(f"NOT TESTED: members as services ({reason})")


if __name__ == "__main__":
    main()
