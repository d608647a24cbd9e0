"""The faults of one member, and of the network between all."""

import re
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from enum import StrEnum

import cluster
import network
from sandbox import RunError, Sandbox, run, until

# Not even SIGKILL ends a process that waits for a frozen file system. This script thaws it when its input ends,
# however the run has ended.
FREEZER = 'trap "" HUP INT PIPE TERM; fsfreeze --freeze "$0" || exit; echo; read -r _; fsfreeze --unfreeze "$0"'


class Fault(StrEnum):
    NONE = "none"
    CUT_OFF = "cut-off"
    HUNG_DISK = "hung-disk"
    FULL_DISK = "full-disk"
    DEAD = "dead"
    APART_2 = "apart-2s"
    APART_7 = "apart-7s"
    APART_13 = "apart-13s"


# For how many seconds all members are cut apart.
APART = {Fault.APART_2: 2, Fault.APART_7: 7, Fault.APART_13: 13}


def mount_volume(fault: Fault, index: int) -> None:
    """Gives a member a file system in memory that can have this fault."""
    volume = cluster.volume(index)
    volume.mkdir()
    if fault == Fault.HUNG_DISK:
        run(f"mkfs.ext4 -q -b 4096 {volume}.img 1G")
        run(f"mount -n -o loop,noatime {volume}.img {volume}")
    else:
        run(f"mount -n -t tmpfs -o size=400m volume {volume}")


def inject(sandbox: Sandbox, fault: Fault, index: int, victim: cluster.Member, write: Callable[[], object]) -> None:
    """Returns when the fault has begun. `write` stores a large value through another member."""
    match fault:
        case Fault.CUT_OFF:
            network.cut_off([index])
        case Fault.HUNG_DISK:
            freeze(sandbox, index)
        case Fault.FULL_DISK:
            fill(index, victim, write)
        case Fault.DEAD:
            victim.process.kill()


def cut_apart(size: int, seconds: float) -> None:
    """Returns when the network is whole again."""
    for index in range(size):
        network.cut_off([index])
    time.sleep(seconds)
    network.reconnect()


def freeze(sandbox: Sandbox, index: int) -> None:
    command = ["sh", "-c", FREEZER, str(cluster.volume(index))]
    freezer = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
    sandbox.enter_context(freezer)
    if not (freezer.stdout and freezer.stdout.readline()):
        raise RunError("cannot freeze the file system")


def fill(index: int, victim: cluster.Member, write: Callable[[], object]) -> None:
    """Servers allocate ahead, so a full disk is only a fault once they have used that up."""
    volume = cluster.volume(index)
    # The member takes space meanwhile, so one allocation of all that is free may fail.
    with (volume / "filler").open("wb", buffering=0) as filler, suppress(OSError):
        while True:
            filler.write(bytes(1 << 20))

    def overflows() -> bool:
        write()
        return re.search("no space left|disk_full", victim.log.read_text()) is not None

    until("the member runs out of space", overflows)
