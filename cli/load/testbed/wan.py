"""Delays and rate-limits the IP packets of a tun device. Unlike netem, it needs no optional part of the kernel.

Arguments: the device, each link's bytes per second, and a JSON list of [source, destination, delay in seconds].
"""

import fcntl
import json
import os
import select
import socket
import struct
import sys
import time
from collections import deque
from dataclasses import dataclass, field

TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2
VNET_HEADER_BYTES = 10
ADDRESSES = slice(VNET_HEADER_BYTES + 12, VNET_HEADER_BYTES + 20)
# A link drops what does not fit a buffer of this much traffic.
BUFFER_SECONDS = 0.05


@dataclass
class Link:
    """One direction between two members."""

    delay: float
    bytes_per_second: float
    idle_at: float = 0
    in_flight: deque[tuple[float, bytes]] = field(default_factory=deque)

    def send(self, packet: bytes) -> None:
        now = time.monotonic()
        sent = max(now, self.idle_at) + len(packet) / self.bytes_per_second
        if sent - now <= BUFFER_SECONDS:
            self.idle_at = sent
            self.in_flight.append((sent + self.delay, packet))

    def next_arrival(self) -> float:
        return self.in_flight[0][0]


def attach(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
    # Segmentation offload passes several segments as one packet, which saves most of the CPU time.
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    print("attached", flush=True)
    return device


def forward(device: int, links: dict[bytes, Link]) -> None:
    while True:
        first = min((link for link in links.values() if link.in_flight), key=Link.next_arrival, default=None)
        wait = first.next_arrival() - time.monotonic() if first else 1
        if first and wait <= 0:
            os.write(device, first.in_flight.popleft()[1])
        elif select.select([device], [], [], wait)[0]:
            packet = os.read(device, VNET_HEADER_BYTES + 65535)
            if link := links.get(packet[ADDRESSES]):
                link.send(packet)


def main(device: str, bytes_per_second: str, delays: str) -> None:
    links = {
        socket.inet_aton(source) + socket.inet_aton(destination): Link(delay, float(bytes_per_second))
        for source, destination, delay in json.loads(delays)
    }
    forward(attach(device), links)


if __name__ == "__main__":
    main(*sys.argv[1:])
