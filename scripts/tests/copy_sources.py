"""Makes a folder equal to a working tree, without its ignored files: `copy_sources.py TREE FOLDER`.

Cargo judges files by their paths and times, and both are new in each clone. In the copy, only changed files are new.
"""

import os
import pathlib
import shutil
import subprocess
import sys


def content(path: pathlib.Path) -> str | tuple[int, bytes] | None:
    if path.is_symlink():
        return os.readlink(path)
    return (path.stat().st_mode, path.read_bytes()) if path.is_file() else None


def copy_sources(tree: pathlib.Path, folder: pathlib.Path) -> None:
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=tree, text=True)
    sources = {folder / name: tree / name for name in listed.split("\0") if name and os.path.lexists(tree / name)}

    # In this order, a folder comes after its files.
    for path in sorted(folder.rglob("*"), reverse=True):
        if path.is_dir() and not path.is_symlink():
            if not any(path.iterdir()):
                path.rmdir()
        elif path not in sources or content(path) != content(sources[path]):
            path.unlink()

    for path, source in sources.items():
        if not os.path.lexists(path):
            path.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source, path, follow_symlinks=False)


if __name__ == "__main__":
    copy_sources(pathlib.Path(sys.argv[1]), pathlib.Path(sys.argv[2]))
