"""Loads the source tree and registers lint rules.

A rule is a function that takes a Tree and yields (path, line number, message) for each finding.
"""

import fnmatch
import pathlib
import re
import shutil
import subprocess


class Tree:
    """The text files of the source tree. Outside a Git checkout, all files except build output are included."""

    def __init__(self, root):
        self.root = pathlib.Path(root)
        self.text = {}
        self._code = {}
        for path in self._names():
            file = self.root / path
            if file.is_file() and not file.is_symlink():
                try:
                    self.text[path] = file.read_text(encoding="utf-8")
                except UnicodeDecodeError:
                    pass  # a binary fixture

    def _names(self):
        """Returns the paths of the source files, without build directories and other ignored files."""
        if (self.root / ".git").exists() and shutil.which("git"):
            listed = subprocess.run(
                ["git", "-C", self.root, "ls-files", "--cached", "--others", "--exclude-standard"],
                check=False, capture_output=True, text=True)
            if listed.returncode == 0:  # git refuses a clone that belongs to another user
                return sorted(set(listed.stdout.splitlines()))
        tops = [top for top in self.root.iterdir() if not re.fullmatch(r"\.git|\.cache|build|build-.*", top.name)]
        return sorted(str(p.relative_to(self.root)) for top in tops for p in (top, *top.rglob("*")) if p.is_file())

    def matching(self, *patterns):
        for path, text in self.text.items():
            if any(fnmatch.fnmatch(path, pattern) for pattern in patterns):
                yield path, text

    def code(self, outside=()):
        """Yields (path, lines) for each C++ file, with comments and string contents replaced by spaces."""
        for path, text in self.matching("*.h", "*.cpp"):
            if not any(fnmatch.fnmatch(path, pattern) for pattern in outside):
                if path not in self._code:
                    self._code[path] = blank(text).splitlines()
                yield path, self._code[path]

    def prose(self):
        """Yields (path, line number, text) for each comment and each line of documentation."""
        for path, text in self.matching("*.h", "*.cpp", "*.proto"):
            for number, line in enumerate(text.splitlines(), 1):
                if "//" in line and (comment := re.search(r"(?<![:\w])//+(.*)", line)):
                    yield path, number, comment.group(1)
        for path, text in self.matching("*.py", "*.cmake", "scripts/*", "tests/simulated/scenarios/*.txt",
                                        "*CMakeLists.txt"):
            for number, line in enumerate(text.splitlines(), 1):
                if "#" in line:
                    yield path, number, line[line.index("#") + 1:]
        for path, text in self.matching("*.md"):
            fenced = False
            for number, line in enumerate(text.splitlines(), 1):
                fenced ^= line.startswith("```")
                if not fenced:
                    yield path, number, line


def blank(text):
    """Replaces comments and string contents with spaces, preserving line and column numbers."""
    pattern = re.compile(r'//[^\n]*|/\*.*?\*/|R"(\w*)\(.*?\)\1"|"(?:\\.|[^"\\\n])*"|\'(?:\\.|[^\'\\\n])\'', re.S)

    def spaces(match):
        found = match.group(0)
        if found.startswith(("//", "/*")):
            return re.sub(r"[^\n]", " ", found)
        return found[0] + re.sub(r"[^\n]", " ", found[1:-1]) + found[-1]

    # Keep the file names in #include lines.
    return "\n".join(line if line.startswith("#include") else blanked
                     for line, blanked in zip(text.split("\n"), pattern.sub(spaces, text).split("\n")))


RULES = []


def rule(name, reason, *examples):
    """Registers a rule. Each example maps paths to contents and describes a minimal tree that violates the rule."""
    def register(function):
        RULES.append((name, reason, examples, function))
        return function
    return register


def word_rule(name, reason, example, pattern, outside=(), inside=("*",)):
    """Registers a rule that forbids `pattern` in the C++ files that match `inside` but not `outside`."""
    word = re.compile(pattern)

    def find(tree):
        for path, lines in tree.code(outside):
            if any(fnmatch.fnmatch(path, glob) for glob in inside):
                yield from ((path, n, m.group(0)) for n, line in enumerate(lines, 1) if (m := word.search(line)))
    rule(name, reason, example)(find)
