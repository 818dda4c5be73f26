"""A load whose records are the numbers from 0 on: whoever reads them knows what is missing."""

import subprocess
import threading
import time

LINES_A_PAUSE, PAUSE_S = 20, 0.01
END_S = 60


class NumberedLines:
    """`highwater produce` with one line after the other until the end of the `with`.

    It may be begun again, and goes on with the next number. Each has so many digits at least.
    """

    def __init__(self, cluster, topic, digits=1):
        self.command = [cluster.binary, "produce", topic, "-b", cluster.address]
        self.lines, self.digits = 0, digits

    def write(self):
        while not self.is_over.is_set():
            for _ in range(LINES_A_PAUSE):
                self.process.stdin.write(f"{self.lines:0{self.digits}}\n")
                self.lines += 1
            self.process.stdin.flush()
            time.sleep(PAUSE_S)

    def __enter__(self):
        self.process = subprocess.Popen(
            self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True,
        )
        self.is_over = threading.Event()
        self.writer = threading.Thread(target=self.write)
        self.writer.start()
        return self

    def __exit__(self, *_):
        self.is_over.set()
        self.writer.join()
        said, _ = self.process.communicate(timeout=END_S)
        assert self.process.returncode == 0, f"records were not delivered: {said}"
