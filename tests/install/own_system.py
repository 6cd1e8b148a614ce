"""Boots a second instance of this machine's operating system in separate namespaces. An overlay file system receives
all changes and is discarded afterward, so packages that a test installs do not affect the host."""

import contextlib
import ctypes
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
import time

from tests.harness.namespaces import CLONE_NEWNET

TIMEOUT_SECONDS = 60

# Each systemd manages the entire control group in which it starts, so each system needs its own. Both scripts run in
# new mount and cgroup namespaces, and name the group after the directory $1.
JOIN_CGROUP = r"""set -eu
mount -t cgroup2 cgroup2 "$1"
mkdir "$1/${1##*/}"
echo 0 >"$1/${1##*/}/cgroup.procs"
umount "$1"
shift
exec unshare --cgroup "$@"
"""
REMOVE_CGROUP = r"""mount -t cgroup2 cgroup2 "$1" && [ -e "$1/${1##*/}" ] || exit 0
find "$1/${1##*/}" -type d -delete
"""
BOOT = r"""set -eu
mount --make-rprivate /
mount -t tmpfs -o mode=755 raftd-test "$1"
mkdir "$1/up" "$1/work" "$1/root"
root=$1/root
mount -t overlay -o "lowerdir=/,upperdir=$1/up,workdir=$1/work" overlay "$root"
mount -t proc proc "$root/proc"
# Kernel settings would affect the host, so make them read-only.
mount --bind "$root/proc/sys" "$root/proc/sys"
mount -o remount,bind,ro "$root/proc/sys"
mount -t sysfs -o ro sysfs "$root/sys"
mount -t tmpfs -o mode=755 tmpfs "$root/sys/fs/cgroup"
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
mount -t tmpfs -o mode=755 dev "$root/dev"
for name in null zero full random urandom tty; do
    touch "$root/dev/$name"
    mount --bind "/dev/$name" "$root/dev/$name"
done
mkdir "$root/dev/pts" "$root/dev/shm"
mount -t devpts -o newinstance,ptmxmode=666,mode=620 devpts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
ln -s /proc/self/fd "$root/dev/fd"
mount -t tmpfs -o mode=755 tmpfs "$root/run"
: >"$root/etc/fstab"
for unit in systemd-sysctl systemd-modules-load systemd-remount-fs systemd-tmpfiles-setup; do
    ln -sf /dev/null "$root/etc/systemd/system/$unit.service"
done
ln -sf /dev/null "$root/etc/systemd/system/tmp.mount"
ip link set lo up
cd "$root"
mkdir -p old-root
pivot_root . old-root
umount -l /old-root
shift
exec env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin container=other "$@"
"""
SERVICE_MANAGER = ("/lib/systemd/systemd", "--system", "--unit=basic.target", "--show-status=false")


def until(condition, description, seconds=TIMEOUT_SECONDS):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        if found := condition():
            return found
        time.sleep(seconds / 1200)  # A long wait needs no precision, and its condition may be expensive.
    raise AssertionError(f"timed out after {seconds} s waiting until {description}")


def remove_remains(directory):
    """Removes the control group and the directory of a system. Returns False if the group still has processes."""
    remove = ["unshare", "--mount", "--cgroup", "bash", "-c", REMOVE_CGROUP, "bash", directory]
    if subprocess.run(remove, capture_output=True, check=False).returncode != 0:
        return False
    shutil.rmtree(directory, ignore_errors=True)
    return True


class Unavailable(Exception):
    """Raised if this machine cannot boot a second system."""


class OwnSystem:
    """`with OwnSystem() as system: system.run("systemctl", "status")`."""

    path = "/usr/sbin:/usr/bin:/sbin:/bin"

    def __init__(self, network=None):
        """`network` names a network namespace, or is None for an isolated network."""
        self.network = network
        self.directory, self.outside, self.manager = None, None, None

    def __enter__(self):
        if os.getuid() != 0 or not os.path.exists(SERVICE_MANAGER[0]):
            raise Unavailable("needs root and systemd")
        for stale in pathlib.Path("/var/tmp").glob("raftd-system-*-*"):  # left by a test that got SIGKILL
            if not os.path.exists(f"/proc/{stale.name.split('-')[2]}"):
                remove_remains(stale)
        self.directory = tempfile.mkdtemp(prefix=f"raftd-system-{os.getpid()}-", dir="/var/tmp")
        network = ["ip", "netns", "exec", self.network, "unshare"] if self.network else ["unshare", "--net"]
        apart = ["--mount", "--pid", "--fork", "--uts", "--ipc", "--cgroup", "--kill-child"]
        self.outside = subprocess.Popen(  # --pdeathsig stops the system if the test dies.
            ["setpriv", "--pdeathsig", "KILL", *network, *apart, "bash", "-c", JOIN_CGROUP, "bash", self.directory,
             "bash", "-c", BOOT, "bash", self.directory, *SERVICE_MANAGER],
            start_new_session=True, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE)
        try:
            until(self.is_up, "the system is up")
        except BaseException:
            self.__exit__()
            raise
        return self

    def is_up(self):
        if self.outside.poll() is not None:
            raise Unavailable(" ".join(self.outside.stderr.read().split()) or "no second system can be started")
        pid = self.outside.pid
        children = pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        if not children or pathlib.Path(f"/proc/{children[0]}/comm").read_text().strip() != "systemd":
            return False
        self.manager = children[0]
        return self.run("systemctl", "is-system-running", check=False).stdout.strip() in ("running", "degraded")

    def __exit__(self, *_):
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.outside.pid, signal.SIGKILL)  # --kill-child stops all processes in the system.
        self.outside.wait()
        self.outside.stderr.close()
        # The removal fails until all processes have exited, and always if this machine cannot boot a system.
        until(lambda: remove_remains(self.directory) or not self.manager, "the system's control group is removed")
        shutil.rmtree(self.directory, ignore_errors=True)

    def join_network(self):
        """Moves the calling thread, and its future threads and processes, into the system's network."""
        with open(f"/proc/{self.manager}/ns/net", "rb") as namespace:
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), "setns")

    def run(self, *command, check=True, uses_host_network=False):
        """Runs a command as root inside the system. Standard error is merged into standard output."""
        namespaces = ["--mount", "--pid", "--uts", "--ipc", "--cgroup"] if uses_host_network else ["--all"]
        done = subprocess.run(["nsenter", "--target", self.manager, *namespaces, "--", "env", "-i", "-C", "/",
                               "HOME=/root", f"PATH={self.path}", "LANG=C.UTF-8", *map(str, command)], text=True,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
        assert not check or done.returncode == 0, f"{' '.join(map(str, command))}: {done.returncode}\n{done.stdout}"
        return done
