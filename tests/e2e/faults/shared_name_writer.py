"""The Python writer of shared_name_test.py: `shared_name_writer.py URL NAME TIMEOUT [--resume]`.

Appends each line of its input, and prints the LSN, or the code of the error. At the end it resolves the unknown
outcomes, and prints `forgotten` for each one that stays unknown."""

import contextlib
import sys

import raftd


def resolve(log, unknown):
    while True:
        try:
            return log.resolve(unknown).first_lsn
        except raftd.Refused:
            return "aborted"
        except raftd.Unknown as error:
            if getattr(error.__cause__, "code", None) not in ("unavailable", "unknown_outcome"):
                return "forgotten"


def append_all(log, lines, stops_at_failure):
    unknowns = []
    for line in lines:
        try:
            print(log.append(line).first_lsn, flush=True)
            continue
        except raftd.Refused as refusal:
            print(refusal.code, flush=True)
        except raftd.Unknown as unknown:
            print(unknown.code, flush=True)
            unknowns.append(unknown)
            # Half of the outcomes are settled by the next append instead.
            if len(unknowns) % 2:
                with contextlib.suppress(raftd.Error):
                    log.resolve(unknown)
        if stops_at_failure:
            break

    for unknown in unknowns:
        print(resolve(log, unknown), flush=True)


def main(url, name, timeout, *flags):
    lines = (line.removesuffix("\n") for line in sys.stdin)
    with raftd.Log(url, producer=name, timeout=float(timeout)) as log:
        try:
            rest = log.resume(lines) if flags else lines
        except raftd.Refused as refusal:
            print(refusal.code, flush=True)
        else:
            append_all(log, rest, stops_at_failure=bool(flags))


if __name__ == "__main__":
    main(*sys.argv[1:])
