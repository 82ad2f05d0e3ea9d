"""Reads facts about processes, the machine and its caches from /proc. It changes only two things: it resets a process's peak memory and empties the page cache."""

import contextlib
import os
import pathlib
import platform
import resource
import shutil
import subprocess
import threading
import time

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
DROP_CACHES = pathlib.Path("/proc/sys/vm/drop_caches")


def first_line(command):
    """The first line of a command's output, or the reason why the command failed. Some programs print their version to standard error, so that is read too."""
    try:
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=30)
    except (OSError, subprocess.SubprocessError) as e:
        return f"unknown ({e})"
    return done.stdout.strip().partition("\n")[0] or "unknown"


def cpu_seconds(pid):
    """(user, system) CPU seconds of a process with all its threads."""
    after_name = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return int(after_name[11]) / TICKS_PER_S, int(after_name[12]) / TICKS_PER_S


def total_cpu_seconds(pids):
    return sum(sum(cpu_seconds(pid)) for pid in pids)


def compiler_seconds(pids):
    """{thread id: CPU seconds} of the threads in which Java compiles."""
    found = {}
    for pid in pids:
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError), open(f"/proc/{pid}/task/{thread}/comm", "rb") as name:
                if name.read().startswith((b"C1 Compiler", b"C2 Compiler")):
                    found[thread] = sum(cpu_seconds(f"{pid}/task/{thread}"))
    return found


def memory_bytes(pid):
    """(current, maximum since the last reset_peak) resident memory of a process."""
    kept = {}
    for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines():
        key, _, value = line.partition(":")
        if key in ("VmRSS", "VmHWM"):
            kept[key] = int(value.split()[0]) * 1024
    return kept.get("VmRSS", 0), kept.get("VmHWM", 0)


def reset_peak(pid):
    with contextlib.suppress(OSError):
        pathlib.Path(f"/proc/{pid}/clear_refs").write_text("5")


def machine_cpu_seconds():
    """(busy, stolen) seconds of all cores since the machine started. `stolen` is time that a hypervisor gave to other machines."""
    user, nice, system, _, _, irq, softirq, steal = (int(n) / TICKS_PER_S for n in pathlib.Path("/proc/stat").read_text().split("\n")[0].split()[1:9])
    return user + nice + system + irq + softirq, steal


def children_cpu_seconds():
    """CPU seconds of this process and of its children that have ended."""
    own, children = resource.getrusage(resource.RUSAGE_SELF), resource.getrusage(resource.RUSAGE_CHILDREN)
    return own.ru_utime + own.ru_stime + children.ru_utime + children.ru_stime


def used_bytes(folder):
    """The disk space of all files below a folder. Ignores files that disappear in the meantime."""
    total = 0
    for path, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(OSError):
                total += os.lstat(os.path.join(path, name)).st_blocks * 512
    return total


@contextlib.contextmanager
def most_used_bytes(folder):
    """Looks at a folder's disk space ten times a second. Gives a function that returns the most so far."""
    seen, over = [used_bytes(folder)], threading.Event()

    def look():
        while not over.wait(0.1):
            seen.append(used_bytes(folder))

    thread = threading.Thread(target=look)
    thread.start()
    try:
        yield lambda: max(seen)
    finally:
        over.set()
        thread.join()


def forget_files(folder):
    """Makes the next read of the files below `folder` come from the disk: writes them to the disk and removes them from the page cache. Returns a description
    of how it did that."""
    for path, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(OSError):
                fd = os.open(os.path.join(path, name), os.O_RDONLY)
                try:
                    os.fsync(fd)
                    os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
                finally:
                    os.close(fd)
    try:
        os.sync()
        DROP_CACHES.write_text("3\n")
    except OSError as e:
        return f"posix_fadvise(DONTNEED) on every file of the broker; drop_caches was refused ({e.strerror}), which is only possible as root"
    return "sync, then posix_fadvise(DONTNEED) on every file of the broker and 3 into /proc/sys/vm/drop_caches"


def raise_file_limit():
    """Raises the limit of open files to its maximum, for thousands of connections. Brokers and generators inherit it. Returns the limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard


def file_system(folder):
    """(type, device, mount options) of a folder's file system."""
    folder = os.path.realpath(folder)
    best = ("", "unknown", "unknown", "")
    for line in pathlib.Path("/proc/mounts").read_text().splitlines():
        device, where, kind, options = line.split()[:4]
        where = where.replace("\\040", " ")
        if (folder == where or folder.startswith(where.rstrip("/") + "/")) and len(where) >= len(best[0]):
            best = (where, kind, device, options)
    return best[1:]


def disk_model(device):
    block = pathlib.Path("/sys/class/block") / pathlib.Path(device).name
    for folder in (block, block.resolve().parent):
        with contextlib.suppress(OSError):
            return (folder / "device" / "model").read_text().strip()
    return "not told (virtual?)"


def machine(folder):
    """Facts about the machine that readers need to judge the figures."""
    cpu = [line.partition(":")[2].strip() for line in pathlib.Path("/proc/cpuinfo").read_text().splitlines() if line.startswith(("model name", "Hardware", "Model"))]
    memory_kib = int(pathlib.Path("/proc/meminfo").read_text().split()[1])
    kind, device, options = file_system(folder)
    virtual = "hypervisor" in pathlib.Path("/proc/cpuinfo").read_text()
    product = "unknown"
    with contextlib.suppress(OSError):
        product = pathlib.Path("/sys/class/dmi/id/product_name").read_text().strip()
    return {
        "cores": str(len(os.sched_getaffinity(0))),
        "CPU": cpu[0] if cpu else platform.machine(),
        "memory": f"{memory_kib / 1048576:.1f} GiB",
        "kernel": f"{platform.system()} {platform.release()}",
        "machine": f"{product} ({'virtual' if virtual else 'no hypervisor seen'})",
        "file system of the data": f"{kind} ({options})",
        "disk": f"{device}, {disk_model(device)}, {shutil.disk_usage(folder).free / 1e9:.0f} GB free",
        "load average before": " ".join(f"{load:.2f}" for load in os.getloadavg()),
        "open files allowed": str(resource.getrlimit(resource.RLIMIT_NOFILE)[0]),
    }


class Watch:
    """Measures the CPU use of the whole machine, to find out how much of it belongs neither to the broker nor to children of this process."""

    def __init__(self, *pids):
        self.pids, self.began = pids, time.monotonic()
        self.busy, self.steal = machine_cpu_seconds()
        self.own, self.broker = children_cpu_seconds(), total_cpu_seconds(pids)

    def seen(self):
        """Call this after all children have ended. Returns {"wall_s", "others_cores", "stolen_cores", "load_cpu_s", "broker_cpu_s"}."""
        wall = max(time.monotonic() - self.began, 1e-6)
        busy, steal = machine_cpu_seconds()
        own, broker = children_cpu_seconds() - self.own, total_cpu_seconds(self.pids) - self.broker
        others = max(busy - self.busy - own - broker, 0)
        return {"wall_s": wall, "others_cores": others / wall, "stolen_cores": (steal - self.steal) / wall, "load_cpu_s": own, "broker_cpu_s": broker}
