"""Downloads the servers and the Python clients of `scripts/bench --peers` into one directory.

Nothing is installed on the system, and root is not required. Each part is downloaded once; delete the directory to get
newer versions. peer_servers.py starts the servers."""

import shutil
import sys
import tempfile
from pathlib import Path

from tests.bench.common import fail, run

# These programs are written in Go, so the packages of Debian unstable also run on Debian 12.
DEBIAN_PACKAGES = ["etcd-server", "nats-server", "python3-etcd3"]
# In one environment, the clients' libraries would restrict the version of PostgreSQL.
CONDA_ENVIRONMENTS = {
    "servers": ["postgresql>=18", "valkey-server"],
    # Each client has its C extension. Later versions of protobuf reject the generated code of python3-etcd3.
    "clients": ["python=3.11", "psycopg", "psycopg-c", "redis-py", "hiredis", "grpcio", "protobuf=4.21", "six",
                "tenacity"]}


def unpack_debian_packages(target: Path) -> None:
    """Unpacks DEBIAN_PACKAGES from this machine's Debian mirror, with a private package index."""
    mirrors = shutil.which("apt-get") and run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian")
    if not mirrors:
        fail("cannot download etcd and NATS: no Debian mirror is known; run `apt-get update`")

    with tempfile.TemporaryDirectory(dir=target.parent) as name:
        directory = Path(name)
        (directory / "lists/partial").mkdir(parents=True)
        (directory / "sources.list").write_text(
            f"deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] {mirrors.split()[0]} unstable main\n")
        apt = ["apt-get", f"-oDir::Etc::SourceList={directory}/sources.list", "-oDir::Etc::SourceParts=-",
               f"-oDir::State::Lists={directory}/lists", f"-oDir::Cache={directory}", "-oDir::State::Status=/dev/null"]
        run(*apt, "update")
        run(*apt, "download", *DEBIAN_PACKAGES, cwd=directory)

        for archive in directory.glob("*.deb"):
            run("dpkg-deb", "-x", archive, directory / "unpacked")
        (directory / "unpacked").rename(target)


def create_conda_environment(target: Path, packages: list[str]) -> None:
    if not shutil.which("micromamba"):
        fail("cannot download PostgreSQL and Valkey from conda-forge; install micromamba")

    # An environment cannot be renamed, so a file marks it as complete.
    shutil.rmtree(target, ignore_errors=True)
    run("micromamba", "create", "--yes", "--quiet", "--prefix", target, "--override-channels", "-c", "conda-forge",
        *packages)
    (target / "complete").touch()


def download_missing(directory: Path) -> None:
    """Ensures that `directory` has debian/ and the CONDA_ENVIRONMENTS."""
    directory.mkdir(parents=True, exist_ok=True)
    if not (directory / "debian").exists():
        print("bench: downloading", *DEBIAN_PACKAGES, file=sys.stderr)
        unpack_debian_packages(directory / "debian")

    for name, packages in CONDA_ENVIRONMENTS.items():
        if not (directory / name / "complete").exists():
            print("bench: downloading", *packages, file=sys.stderr)
            create_conda_environment(directory / name, packages)
