#!/usr/bin/env python3
"""Checks that the files and headings exist which the documents and the sources name.

- In Markdown: each relative link with its anchor, and each path that begins with a top folder, in commands too.
- In all files: each page of docs/ with its anchor or "Heading", and each path in backticks.

A path in backticks may leave out its first folders, like `api/records/produce.rs`. In a path, `*` and NAME stand for any name.
"""

import fnmatch
import functools
import os
import pathlib
import posixpath
import re
import sys
import tempfile
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parents[2]
TOP_FOLDERS = ("src/", "scripts/", "tests/", "compat-tests/", "docs/", "deploy/", "benches/")
# What builds and tests leave in the tree. Hidden folders are left out too, except these two.
NOT_SOURCES = ("target*", "node_modules", "__pycache__", "bench-results")
HIDDEN_SOURCES = (".ci", ".github")

PATH = r"[\w.*/-]*[\w*/]"
FROM_THE_TOP = re.compile(rf"(?<![\w./-])(?:{'|'.join(TOP_FOLDERS)})(?:{PATH})?")
IN_BACKTICKS = re.compile(rf"`({PATH})[` ]")
PAGE = re.compile(r'(?<![\w-])(docs/[\w-]+\.md)(?:#([\w-]+)|, "([A-Z][\w ]+)")?')
LINK = re.compile(r"\]\(([^)\s]+)\)|(?:href|src)=\"([^\"]+)\"")
CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.DOTALL | re.MULTILINE)


def anchor(heading: str) -> str:
    """The anchor that GitHub gives a heading."""
    return re.sub(r"[^\w -]", "", heading.strip().lower()).replace(" ", "-")


def prose(page: str) -> str:
    """The page with empty lines in the place of its code blocks."""
    return CODE_BLOCK.sub(lambda block: "\n" * block[0].count("\n"), page)


class Tree:
    """The files of the repository. It does not ask git, so that it works in an archive of the sources too."""

    def __init__(self, root: pathlib.Path) -> None:
        self.root = root
        self.files: list[str] = []
        for folder, folders, files in os.walk(root):
            folders[:] = filter(self.is_source_folder, folders)
            self.files += [pathlib.Path(folder, name).relative_to(root).as_posix() for name in files]
        self.paths = {*self.files, *(str(up) for file in self.files for up in pathlib.PurePosixPath(file).parents)}
        self.suffixes = {path.split("/", cut)[-1] for path in self.paths for cut in range(path.count("/") + 1)}

    @staticmethod
    def is_source_folder(name: str) -> bool:
        return name in HIDDEN_SOURCES or not any(fnmatch.fnmatch(name, other) for other in (".*", *NOT_SOURCES))

    @functools.cached_property
    def texts(self) -> dict[str, str]:
        files = [file for file in sorted(self.files) if (self.root / file).is_file()]
        contents = {file: (self.root / file).read_bytes() for file in files}
        return {file: content.decode(errors="replace") for file, content in contents.items() if b"\0" not in content}

    def has_anchor(self, page: str, wanted: str) -> bool:
        return wanted in map(anchor, re.findall(r"^#+ (.*)", prose(self.texts.get(page, "")), re.MULTILINE))

    def has_path(self, path: str) -> bool:
        pattern = path.rstrip("/").replace("NAME", "*")
        # Many folders have one called tests, so a path that begins like that may be a suffix.
        is_whole = path.startswith(TOP_FOLDERS) and not path.startswith("tests/")
        known = self.paths if is_whole else self.suffixes
        return pattern in known or bool(fnmatch.filter(known, pattern))

    def has_link(self, page: str, link: str) -> bool:
        path, _, wanted = link.partition("#")
        target = posixpath.normpath(posixpath.join(posixpath.dirname(page), path)) if path else page
        return target in self.paths and (not wanted or self.has_anchor(target, wanted))

    def stale(self, file: str) -> list[str]:
        """What the file names in vain, each as FILE:LINE: NAME."""
        found = {(match.string.count("\n", 0, match.start()) + 1, name) for match, name in self.search(file)}
        return [f"{file}:{line}: {name}" for line, name in sorted(found)]

    def search(self, file: str) -> Iterator[tuple[re.Match[str], str]]:
        text = self.texts[file]
        for match in PAGE.finditer(text):
            if not self.has_link("", f"{match[1]}#{match[2] or anchor(match[3] or '')}"):
                yield match, match[0]
        for match in IN_BACKTICKS.finditer(text):
            is_path = match[1].startswith(TOP_FOLDERS) or re.search(r"^\w.*\.rs$|^\w.*/.*\.(py|md)$", match[1])
            if is_path and not self.has_path(match[1]):
                yield match, match[1]
        if not file.endswith(".md"):
            return
        for match in FROM_THE_TOP.finditer(text):
            if not self.has_path(match[0]):
                yield match, match[0]
        for match in LINK.finditer(prose(text)):
            link = match[1] or match[2]
            if not re.match(r"[a-z]+:", link) and not self.has_link(file, link):
                yield match, link


def finds_what_is_stale() -> bool:
    """Tries the rules on a small tree, so that a rule that finds nothing any more does not go unnoticed."""
    good = ["[a](docs/a.md#one-two)", "[b](https://example.com/b)", "`src/api/b.rs`", "`api/b.rs`", "`src/api/NAME.rs`"]
    stale = ["[a](a.md)", "[a](docs/a.md#comment)", "[a](#none)", "`src/b.rs`", "`net/b.rs`", "    scripts/c.sh --all"]
    files = {
        "README.md": "\n".join(good + stale),
        "docs/a.md": "## One, `two`\n```sh\n# comment\n```\n",
        "src/api/b.rs": '// docs/a.md, "One two"\n// docs/a.md, "Three"\n// docs/b.md\n// `c.rs`',
    }
    with tempfile.TemporaryDirectory() as folder:
        for name, text in files.items():
            pathlib.Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            pathlib.Path(folder, name).write_text(text)
        tree = Tree(pathlib.Path(folder))
        lines = [{int(found.split(":")[1]) for found in tree.stale(name)} for name in files]
    return lines == [set(range(len(good) + 1, len(good + stale) + 1)), set(), {2, 3, 4}]


def main() -> int:
    if not finds_what_is_stale():
        sys.exit("the rules of links.py give wrong answers for its own examples")
    tree = Tree(ROOT)
    # This file has the examples.
    files = [file for file in tree.texts if ROOT / file != pathlib.Path(__file__).resolve()]
    stale = [place for file in files for place in tree.stale(file)]
    for place in stale:
        print(f"{place} does not exist")
    print(f"{len(stale)} stale links and paths in {len(files)} files")
    return 1 if stale else 0


if __name__ == "__main__":
    sys.exit(main())
