"""Tests that every command that streams behaves like a Unix tool with pipes, sockets, nohup, signals and terminals.

Each case puts all commands of the table into one situation. A command must never report success for output that it
has not delivered to a reader, and must never outlive its reader or a signal."""

import contextlib
import fcntl
import itertools
import json
import os
import pathlib
import pty
import re
import select
import signal
import socket
import subprocess
import termios
import tty
import typing
import unittest

from tests.harness.cluster import ENVIRONMENT, TIMEOUT, Cluster, main, until
from tests.harness.tiers import fast_tier

LINE, LINES, PAGE = "x" * 999 + "\n", 300, 4096
TAR = rb".*\0{1024}"


class Stream(typing.NamedTuple):
    command: str
    output: bytes = None  # a regular expression for the complete output, or None if the command never ends
    closed_code: int = 0  # the exit code once the reader has gone; 1 if that leaves the work incomplete


STREAMS = (
    Stream("tail --topic big -n all", rb"(x{999}\n){300}"),
    Stream("tail --topic big -n all -o json", rb'\{"schema":1,"records":\[(\{[^}]*\},?){300}\]\}\n'),
    Stream("get --topic blob 1", rb"(x{999}\n){300}"),
    Stream("checkpoint get --name app -", rb"(x{999}\n){300}"),
    Stream("snapshot save -", TAR, closed_code=1),
    Stream("debug bundle -", TAR, closed_code=1),
    # One batch, because a signal with a second batch in flight would leave an unknown outcome.
    Stream("append --topic new --file input --linger 10s", rb"(\d+\n){300}"),
    Stream("events -n 2", rb"([^\n]+\n){2}"),
    Stream("logs -n 2", rb"([^\n]+\n){2}"),
    Stream("bench tail", rb"\d+ records[^\n]+\n"),
    Stream("debug wal n1", rb"segment at=0 .*\n"),
    Stream("tail -f -n 1 --topic small"),
    Stream("events -f -n 1"),
    Stream("logs -f -n 1"),
    Stream("status --watch"),
    Stream("append --topic new", closed_code=1),  # its input stays open
)
FINITE = [stream for stream in STREAMS if stream.output]
ENDLESS = [stream for stream in STREAMS if not stream.output]


# Each of these functions returns the descriptors of a reader and of a command's standard output.

def nonblocking_pipe():
    reader, output = os.pipe()
    fcntl.fcntl(output, fcntl.F_SETPIPE_SZ, PAGE)
    os.set_blocking(output, False)
    return reader, output


def unix_socket():
    """Node.js connects the standard streams of child processes to socket pairs."""
    return [end.detach() for end in socket.socketpair()]


def tcp_socket():
    with socket.create_server(("127.0.0.1", 0)) as server:
        output = socket.create_connection(server.getsockname())
        return server.accept()[0].detach(), output.detach()


def half_closed(reader, output):
    """The reader says that it will send nothing, as systemd's journal and `nc -N` do."""
    end = socket.socket(fileno=reader)
    end.shutdown(socket.SHUT_WR)
    return end.detach(), output


def stalled_pipe(free_pages):
    reader, output = os.pipe()
    fcntl.fcntl(output, fcntl.F_SETPIPE_SZ, 2 * PAGE)
    os.write(output, bytes((2 - free_pages) * PAGE))
    return reader, output


OPEN_OUTPUTS = {"nonblocking pipe": nonblocking_pipe,
                "half-closed Unix socket": lambda: half_closed(*unix_socket()),
                "half-closed TCP socket": lambda: half_closed(*tcp_socket())}


def read_some(reader):
    if not select.select([reader], [], [], TIMEOUT)[0]:
        raise AssertionError("the command neither writes nor exits")
    return os.read(reader, 1 << 16)


def read_to_end(reader):
    return b"".join(iter(lambda: read_some(reader), b""))


def is_blocked_in_write(process):
    return "pipe_w" in pathlib.Path(f"/proc/{process.pid}/wchan").read_text()


def acquire_terminal():
    os.close(os.open(os.ttyname(1), os.O_RDWR))


class Streams(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Cluster(1, gateways=0))
        cls.priorities = itertools.cycle([1, 2])
        (cls.cluster.dir / "input").write_text(LINE * LINES)
        cls.cluster.run("append", "--topic", "big", "--file", "input")
        cls.cluster.run("append", "--topic", "blob", "--file", "input", "--format", "raw")
        cls.cluster.run("append", "--topic", "small", "first")
        cls.cluster.run("checkpoint", "put", "--name", "app", "input", "--upto", 1)

    def start(self, command, output, prefix=(), **options):
        """Starts raftctl with the descriptor `output`, which it then owns, and with one line of input."""
        options = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE, **options}
        process = self.enterContext(subprocess.Popen([*prefix, "raftctl", *command.split()], cwd=self.cluster.dir,
                                                     env=ENVIRONMENT, stdout=output, bufsize=0, **options))
        self.addCleanup(process.kill)
        os.close(output)
        self.type_line(process)
        return process

    def start_each(self, streams, connect, **options):
        """Returns a list of (stream, process, reader). `connect` returns the descriptors for one command."""
        started = []
        for stream in streams:
            reader, output = connect()
            started.append((stream, self.start(stream.command, output, **options),
                            self.enterContext(open(reader, "rb", buffering=0))))
        return started

    def type_line(self, process):
        with contextlib.suppress(BrokenPipeError):
            if process.stdin:
                process.stdin.write(b"typed\n")

    def cause_output(self, *processes):
        """Gives every endless command something to write."""
        self.cluster.run("append", "--topic", "small", "more")
        self.cluster.run("member", "set", "n1", "--priority", next(self.priorities))  # an event and a log line
        for process in processes:
            self.type_line(process)

    def test_finite_output_arrives_completely(self):
        for name, connect in OPEN_OUTPUTS.items():
            for stream, process, reader in self.start_each(FINITE, connect):
                with self.subTest(f"{stream.command} into a {name}"):
                    output = read_to_end(reader.fileno())
                    self.assertEqual(process.wait(TIMEOUT), 0, process.stderr.read())
                    self.assertTrue(re.fullmatch(stream.output, output, re.S), f"{len(output)} bytes: {output[-99:]}")

    def test_followers_continue_until_they_are_terminated(self):
        """They run under nohup, with the signal mask of a careless parent."""
        def block_signals():
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

        for name, connect in OPEN_OUTPUTS.items():
            started = self.start_each(ENDLESS, connect, prefix=["nohup"], preexec_fn=block_signals)
            for _, process, reader in started:
                read_some(reader.fileno())
                process.send_signal(signal.SIGHUP)
            self.cause_output(*(process for _, process, _ in started))
            for stream, process, reader in started:
                with self.subTest(f"{stream.command} into a {name}"):
                    self.assertTrue(read_some(reader.fileno()))
                    process.terminate()
                    self.assertEqual(process.wait(TIMEOUT), -signal.SIGTERM)

    def test_commands_end_when_the_reader_has_gone(self):
        for connect in (os.pipe, unix_socket, tcp_socket):
            started = self.start_each(ENDLESS, connect)
            for _, _, reader in started:
                self.assertTrue(read_some(reader.fileno()))
                reader.close()
            if connect is tcp_socket:  # a closed connection looks like a half-closed one until the next write
                self.cause_output(*(process for _, process, _ in started))
            for stream, process, _ in started:
                with self.subTest(f"{stream.command} into {connect.__name__}"):
                    if connect is tcp_socket:  # a failed write is an error, unless the command notices the reset first
                        self.assertIn(process.wait(TIMEOUT), (0, 1))
                    else:
                        self.check_end_without_reader(stream, process)

        for stream in (*FINITE, Stream("wait lsn 1000000 --timeout 1h", closed_code=1)):
            with self.subTest(stream.command):
                reader, output = os.pipe()
                os.close(reader)
                self.check_end_without_reader(stream, self.start(stream.command, output))

    def test_a_reset_connection_is_an_error(self):
        for stream in FINITE[:4]:
            with self.subTest(stream.command):
                reader, output = tcp_socket()
                os.write(output, b"unread")  # closing then resets the connection
                os.close(reader)
                process = self.start(stream.command, output)
                self.assertEqual(process.wait(TIMEOUT), 1)
                self.assertIn(b"Connection reset", process.stderr.read())

    def check_end_without_reader(self, stream, process):
        self.assertEqual(process.wait(TIMEOUT), stream.closed_code)
        if stream.closed_code == 0:
            self.assertEqual(process.stderr.read(), b"")
        elif not stream.command.startswith("wait"):
            self.assertIn(b"standard output was closed", process.stderr.read())

    def test_append_finishes_its_input_without_a_reader(self):
        subprocess.run("seq 100000 | raftctl append --topic all | head -1", shell=True, cwd=self.cluster.dir,
                       env=ENVIRONMENT, stdout=subprocess.DEVNULL, timeout=TIMEOUT, check=True)
        self.assertEqual(self.cluster.run("get", "--topic", "all", "end").stdout, "100000")
        self.cluster.run("topic", "delete", "all", "--yes")

    def test_a_failed_write_is_an_error(self):
        for stream in FINITE + ENDLESS[:-1]:  # append does not stop reading its input
            with self.subTest(stream.command):
                process = self.start(stream.command, os.open("/dev/full", os.O_WRONLY))
                self.assertEqual(process.wait(TIMEOUT), 1)
                errors = process.stderr.read()
                self.assertIn(b"standard output: No space left", errors)
                self.assertEqual(b"300 records were appended" in errors, stream.command.startswith("append"))

    def test_one_signal_ends_a_command_whose_reader_has_stalled(self):
        """A write returns early if it has made progress, and fails otherwise. Standard error can be stalled too."""
        large = FINITE[:6]
        for number, streams, free_pages, errors in ((signal.SIGTERM, STREAMS, 0, subprocess.PIPE),
                                                    (signal.SIGINT, large, 1, subprocess.PIPE),
                                                    (signal.SIGHUP, STREAMS, 0, subprocess.STDOUT)):
            started = self.start_each(streams, lambda pages=free_pages: stalled_pipe(pages), stderr=errors,
                                      prefix=["env", "--default-signal"])
            for stream, process, _ in started:
                until(lambda process=process: is_blocked_in_write(process), f"{stream.command} blocks")
                process.send_signal(number)
            for stream, process, _ in started:
                with self.subTest(f"{stream.command} after {number.name}"):
                    self.assertEqual(process.wait(TIMEOUT), -number)
                    if process.stderr:
                        self.assertIn(b"the output is incomplete", process.stderr.read())

    @fast_tier
    def test_interrupted_output_ends_with_a_whole_record(self):
        for stream, process, reader in self.start_each(FINITE[:2], lambda: stalled_pipe(2)):
            with self.subTest(stream.command):
                until(lambda process=process: is_blocked_in_write(process), f"{stream.command} blocks")
                process.send_signal(signal.SIGINT)
                output = read_to_end(reader.fileno())
                self.assertEqual(process.wait(TIMEOUT), -signal.SIGINT)
                if b"incomplete" in process.stderr.read():  # this test was too slow
                    continue
                if stream.command.endswith("json"):
                    self.assertEqual(json.loads(output)["error"]["code"], "interrupted")
                else:
                    self.assertEqual(len(output) % len(LINE), 0)

    def test_a_signal_between_two_segments_ends_debug_wal(self):
        reader, output = stalled_pipe(0)
        self.addCleanup(os.close, reader)
        process = self.start("debug wal n1", output)
        until(lambda: is_blocked_in_write(process), "debug wal blocks")
        process.send_signal(signal.SIGINT)
        read_to_end(reader)  # so the write succeeds, and only the command's loop can notice the signal
        self.assertEqual(process.wait(TIMEOUT), -signal.SIGINT)

    def test_ctrl_c_and_a_hangup_end_a_command_on_a_terminal(self):
        """A shell aborts its loop only if the command dies from the signal."""
        loop = ["bash", "-c", 'while true; do "$@"; done', "bash"]
        for stream in (*ENDLESS, Stream("top")):
            for number, prefix in ((signal.SIGINT, loop), (signal.SIGHUP, [])):
                screen, terminal = pty.openpty()
                with self.subTest(f"{stream.command} after {number.name}"), open(screen, "wb", 0) as keyboard:
                    process = self.start(stream.command, terminal, ["env", "--default-signal", *prefix],
                                         start_new_session=True, preexec_fn=acquire_terminal)
                    read_some(screen)
                    if number == signal.SIGINT:
                        keyboard.write(b"\x03")
                        self.assertEqual(process.wait(TIMEOUT), -number)
                    else:
                        keyboard.close()
                        process.wait(TIMEOUT)  # the command may notice the closed terminal before the signal

    def test_append_refuses_a_line_that_the_terminal_has_cut(self):
        for end in (b"\n", b"\x04"):
            screen, terminal = pty.openpty()
            with open(screen, "r+b", buffering=0) as keyboard, open(terminal, "rb") as stdin:
                tty.setcbreak(stdin)  # turns off the echo, which nobody reads
                settings = termios.tcgetattr(stdin)
                settings[tty.LFLAG] |= termios.ICANON
                termios.tcsetattr(stdin, termios.TCSANOW, settings)
                append = self.start("append --topic pasted", os.open(os.devnull, os.O_WRONLY), stdin=stdin)
                keyboard.write(b"a" * 4094 + b"\n" + b"b" * 6000 + end + b"\x04")
                self.assertEqual(append.wait(TIMEOUT), 2)
                self.assertRegex(append.stderr.read(), b"4095 bytes.* 1 record was appended")

    def test_a_default_limit_is_noted_in_a_pipeline(self):
        self.cluster.run("append", "--topic", "ten", *range(10))
        until(lambda: self.cause_output() or len(self.cluster.run("events", "-n", 21).stdout.splitlines()) == 21,
              "more events than the default")
        for command, is_noted in (("tail", True), ("tail --topic big", True), ("tail --stale -o json", True),
                                  ("events", True), ("logs", True), ("tail --topic ten", False), ("tail -q", False),
                                  ("tail -n 10", False), ("events -n 20", False), ("logs -n 20", False)):
            self.assertEqual("only the last" in self.cluster.run(*command.split()).stderr, is_noted, command)
        merged = self.cluster.run("tail", "--topic", "big", prefix=["sh", "-c", '"$@" 2>&1', "sh"])
        self.assertEqual(merged.stdout, LINE * 10)

    def test_a_warning_that_would_be_discarded_is_an_error(self):
        self.cluster.run("append", "--topic", "trimmed", "a", "b")
        self.cluster.run("trim", "--topic", "trimmed", "--before", 2, "--yes")
        read = ("tail", "--topic", "trimmed", "--from", "-1h", "--format", "nul")
        self.assertEqual(self.cluster.run(*read).stdout, "b\0")
        self.assertIn("trimmed", self.cluster.run(*read, prefix=["sh", "-c", '"$@" 2>&1', "sh"], check=6).stdout)


if __name__ == "__main__":
    main()
