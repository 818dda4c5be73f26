"""The ways in which a cluster loses a node, and gets it back.

  kill   SIGKILL, and a new process
  leave  SIGTERM, and a new process
  stop   SIGSTOP and SIGCONT: the process stands still, it keeps its connections to other nodes
  cut    its connection to the other nodes is dead; clients reach it (network namespaces, root)
  stall  its disk takes nothing: a frozen ext4 on a loop device (root)
  slow   its disk makes everything wait for 0.1 s and then some: the same ext4 by turns (root)
  full   its disk has no room: the same ext4 with one large file more (root)
  power  killed, and what its file system had not yet written to the device is lost (root)

`Silence` hides the end of a process from the network, as the loss of a whole host does.
"""

import contextlib
import errno
import os
import signal
import threading
import time

from kit import machine
from kit.cluster import NODES
from kit.network import Network
from power_cuts import disks

DISK_BYTES = 8 << 30
# Takes all the room there is.
FILL, FILL_STEP_BYTES_MIN = "fill", 1 << 16
SLOW_STALL_S, SLOW_PAUSE_S = 0.1, 0.02
ALL_STAND_STILL_S = 1


class Loss:
    """A context manager around a cluster that it takes nodes from. This one ends processes."""

    def __init__(self, how, size=NODES):
        """`size` is the number of nodes in the cluster."""
        self.how, self.size, self.stack = how, size, contextlib.ExitStack()

    def __enter__(self):
        return self

    def __exit__(self, *failure):
        return self.stack.__exit__(*failure)

    def start(self, make_cluster, directory):
        """`make_cluster(directory)`, or with `places` where the nodes have to run elsewhere."""
        return make_cluster(directory)

    def take(self, cluster, node):
        if self.how == "kill":
            cluster[node].kill()
        else:
            cluster[node].stop()

    def give_back(self, cluster, nodes):
        cluster.start_again(nodes)


class Standstill(Loss):
    def take(self, cluster, node):
        cluster[node].process.send_signal(signal.SIGSTOP)

    def give_back(self, cluster, nodes):
        if len(nodes) == self.size:
            # Nobody has waited for others to take over: so long that each has lost its clients.
            time.sleep(ALL_STAND_STILL_S)
        for node in nodes:
            cluster[node].process.send_signal(signal.SIGCONT)


class Cut(Loss):
    def start(self, make_cluster, directory):
        self.network, self.taken = self.stack.enter_context(Network(self.size)), set()
        return make_cluster(directory, places=self.network.places())

    def take(self, _cluster, node):
        self.taken.add(node)
        self.network.lose(self.network.links_of(self.taken))

    def give_back(self, _cluster, nodes):
        self.taken -= set(nodes)
        self.network.lose(self.network.links_of(self.taken))


class OnDisks(Loss):
    """Each node has a disk of its own."""

    def start(self, make_cluster, directory):
        self.mount(directory)
        return make_cluster(directory)

    def mount(self, directory):
        self.stack.enter_context(disks.shared(directory))
        for node in range(1, self.size + 1):
            image, mount_point = directory / f"disk-{node}", directory / str(node)
            mount_point.mkdir()
            with image.open("wb") as file:
                file.truncate(DISK_BYTES)
            disks.make(image, "ext4")
            device = self.stack.enter_context(disks.loop_device(image))
            self.stack.enter_context(disks.mounted(device, "ext4", mount_point))
            # A mount point has a directory of its file system in it, which no node would take.
            (mount_point / "lost+found").rmdir()


class Stall(OnDisks):
    def take(self, cluster, node):
        machine.run("fsfreeze", "--freeze", cluster.data_dirs[node - 1])

    def give_back(self, cluster, nodes):
        for node in nodes:
            machine.run("fsfreeze", "--unfreeze", cluster.data_dirs[node - 1])


class Slow(OnDisks):
    """By turns the disk takes nothing and everything."""

    def __init__(self, how, size=NODES):
        super().__init__(how, size)
        self.slowing = {}

    def take(self, cluster, node):
        ending = threading.Event()

        def stall():
            while not ending.is_set():
                machine.run("fsfreeze", "--freeze", cluster.data_dirs[node - 1])
                time.sleep(SLOW_STALL_S)
                machine.run("fsfreeze", "--unfreeze", cluster.data_dirs[node - 1])
                time.sleep(SLOW_PAUSE_S)

        thread = threading.Thread(target=stall)
        thread.start()
        self.slowing[node] = ending, thread

    def give_back(self, _cluster, nodes):
        for node in nodes:
            ending, thread = self.slowing.pop(node)
            ending.set()
            thread.join()


class Full(OnDisks):
    def take(self, cluster, node):
        mount_point = cluster.data_dirs[node - 1]
        size = os.statvfs(mount_point).f_bfree * os.statvfs(mount_point).f_frsize
        with (mount_point / FILL).open("wb") as file:
            while size >= FILL_STEP_BYTES_MIN:
                try:
                    end = file.seek(0, os.SEEK_END)
                    os.posix_fallocate(file.fileno(), end, size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    size //= 2

    def give_back(self, cluster, nodes):
        for node in nodes:
            (cluster.data_dirs[node - 1] / FILL).unlink()


class Power(OnDisks):
    def take(self, cluster, node):
        disks.shut_down(cluster.data_dirs[node - 1])
        cluster[node].kill()

    def give_back(self, cluster, nodes):
        for node in nodes:
            disks.mount_again(cluster.data_dirs[node - 1])
        cluster.start_again(nodes)


class Silence(Loss):
    """The node's host loses power. The node and its watchdog end as in `ending`, but no connection
    is closed and nothing responds until the host has restarted."""

    def __init__(self, network: Network, ending: Loss) -> None:
        super().__init__("silence", ending.size)
        self.network, self.ending = network, ending

    def take(self, cluster, node):
        self.network.power_off(node)
        self.ending.take(cluster, node)

    def give_back(self, cluster, nodes):
        for node in nodes:
            self.network.power_on(node)
        self.ending.give_back(cluster, nodes)


WAYS = {
    "kill": Loss, "leave": Loss, "stop": Standstill, "cut": Cut, "stall": Stall, "slow": Slow,
    "full": Full, "power": Power,
}


def loss_of(how, size=NODES):
    return WAYS[how](how, size)
