"""Drives one page in headless Chromium through the DevTools protocol, over a pair of pipes."""

import base64
import contextlib
import json
import os
import pathlib
import select
import shutil
import subprocess
import tempfile
import time

from tests.harness.cluster import TIMEOUT, until

PROGRAM = next(filter(None, map(shutil.which, ("chromium-headless-shell", "chromium"))), None)


class Browser:
    """A context manager that opens a blank page. `events` collects the protocol events that the browser sends."""

    def __init__(self):
        self.events = []
        self._last = 0
        self._session = None
        self._rest = b""

    def __enter__(self):
        self.home = tempfile.mkdtemp(prefix="raftd-browser-")
        child_in, self._out = os.pipe()
        self._in, child_out = os.pipe()

        def descriptors():  # the protocol uses descriptors 3 and 4, which the pipes may already occupy
            ends = [os.dup2(end, 100 + i) for i, end in enumerate((child_in, child_out))]
            os.dup2(ends[0], 3)
            os.dup2(ends[1], 4)

        command = [PROGRAM, "--headless", "--remote-debugging-pipe", f"--user-data-dir={self.home}", "--disable-gpu",
                   "--disable-background-networking", "--disable-component-update", "--no-first-run",
                   "--disable-dev-shm-usage", "--no-proxy-server"]
        if os.geteuid() == 0:
            command.append("--no-sandbox")  # the sandbox does not work as root
        self._log = pathlib.Path(self.home, "log").open("wb")
        self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=self._log, stderr=self._log,
                                         preexec_fn=descriptors, close_fds=False, start_new_session=True)
        os.close(child_in)
        os.close(child_out)
        # Create a new page, because the initial page may still be loading.
        page = self.call("Target.createTarget", url="about:blank")["targetId"]
        self._session = self.call("Target.attachToTarget", targetId=page, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Network", "Log"):
            self.call(domain + ".enable")
        return self

    def __exit__(self, *_):
        with contextlib.suppress(OSError, AssertionError):
            self._session = None
            self.call("Browser.close")
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(10)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, 9)
        self._process.wait()
        os.close(self._in)
        os.close(self._out)
        self._log.close()
        shutil.rmtree(self.home, ignore_errors=True)

    def call(self, method, **parameters):
        self._last += 1
        message = {"id": self._last, "method": method, "params": parameters}
        if self._session:
            message["sessionId"] = self._session
        os.write(self._out, json.dumps(message).encode() + b"\0")
        end = time.monotonic() + TIMEOUT
        while time.monotonic() < end:
            for response in self._read(1):
                if response.get("id") == self._last:
                    assert "result" in response, (method, response)
                    return response["result"]
        raise AssertionError(f"the browser did not respond to {method}")

    def _read(self, seconds):
        if not select.select([self._in], [], [], seconds)[0]:
            return []
        chunk = os.read(self._in, 1 << 20)
        assert chunk, "the browser exited: " + pathlib.Path(self.home, "log").read_text(errors="replace")[-2000:]
        *complete, self._rest = (self._rest + chunk).split(b"\0")
        messages = [json.loads(item) for item in complete]
        self.events += [item for item in messages if "method" in item]
        return messages

    def events_of(self, *methods):
        """Returns the parameters of all events of the given kinds that were received so far."""
        self.run("0")
        return [item["params"] for item in self.events if item["method"] in methods]

    def open(self, url):
        self.call("Page.navigate", url=url)
        until(lambda: self.run(f"location.href === {json.dumps(url)} && document.readyState === 'complete'"), url)

    def run(self, script):
        """Evaluates `script` and returns the value of its last expression. Awaits the value if it is a promise."""
        result = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True,
                           userGesture=True)
        assert "exceptionDetails" not in result, (script, result["exceptionDetails"])
        return result["result"].get("value")

    def wait(self, script, description):
        return until(lambda: self.run(script), description)

    def press(self, key, code=0, text=""):
        """Presses and releases a key. `key` is a KeyboardEvent.key name."""
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, windowsVirtualKeyCode=code,
                      **({"text": text} if text and kind == "keyDown" else {}))

    def set_viewport(self, width, height, scheme):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def screenshot(self, file, complete=False):
        result = self.call("Page.captureScreenshot", captureBeyondViewport=complete)
        pathlib.Path(file).write_bytes(base64.b64decode(result["data"]))
