"""Keeps the memory of a benchmark inside its virtual machine.

Some hosts take back every free block of 2 MiB. The first write to such a block then stalls a core, and a broker appends up to seven times
slower. A broker in service does not pay this, because its page cache keeps the memory in use.
"""

import mmap
import os

# A page stays in use in each stretch of this size, so no free block is large enough for the host.
STRETCH = 256 << 10


def keep(size):
    """Touches `size` bytes, at most 3/4 of the free memory, and frees nearly all of them. The effect lasts as long as the result lives."""
    free = os.sysconf("SC_AVPHYS_PAGES") * mmap.PAGESIZE
    size = min(size, free * 3 // 4) // STRETCH * STRETCH
    memory = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE)
    memory.madvise(mmap.MADV_DONTFORK)
    for at in range(0, size, STRETCH):
        memory.madvise(mmap.MADV_DONTNEED, at + mmap.PAGESIZE, STRETCH - mmap.PAGESIZE)
    return memory
