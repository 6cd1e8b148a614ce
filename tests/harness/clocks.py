"""Moves the wall clocks of single processes with libfaketime. A clock is a file with an offset from the real time."""

import glob
import os


def set_clock(file, offset_s):
    """Moves the clock in `file`, also for the processes that already use it."""
    new = file.with_name(f"{file.name}.new")
    new.write_text(f"{offset_s:+}\n")
    os.replace(new, file)


def clock_variables(file):
    """Returns the environment variables with which a process and its children use the clock in `file`."""
    libraries = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    assert libraries, "libfaketime is missing; run scripts/setup --long"
    # A sanitizer reads the clock to pace the release of memory, and deadlocks if that initializes libfaketime.
    no_release = ":allocator_release_to_os_interval_ms=-1"
    asan = os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0" + no_release
    tsan = os.environ.get("TSAN_OPTIONS", "") + no_release
    return {"LD_PRELOAD": libraries[0], "FAKETIME_TIMESTAMP_FILE": str(file), "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            "ASAN_OPTIONS": asan, "TSAN_OPTIONS": tsan}
