"""The rules that keep raftd from relying on what only some versions of Python, Linux or Debian provide."""

import ast
import re

from tree import rule, word_rule

FRAME_PARTS = {"f_locals", "f_globals", "f_back", "f_code", "tb_frame", "currentframe", "walk_tb", "walk_stack"}
# These come with raftd or with an essential package of Debian.
UNIT_PROGRAMS = {"/bin/sh", "/usr/bin/setpriv", "/usr/bin/raftctl", "/usr/bin/raftd", "/usr/bin/raftgate"}


def is_private(name):
    return name.startswith("_") and not name.endswith("__")


def defined_names(modules):
    """Returns the names of the functions, of the variables and of the attributes of `self` in `modules`."""
    names = set()
    for node in (node for module in modules for node in ast.walk(module)):
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.Name(id=name, ctx=ast.Store()):
                names.add(name)
            case ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store()):
                names.add(name)
    return names


def used_names(node):
    """Returns the attributes that `node` accesses, or what it imports from outside its package."""
    match node:
        case ast.Attribute(attr=name):
            return [name]
        case ast.Call(func=ast.Name(id="getattr" | "hasattr" | "setattr"), args=[_, ast.Constant(value=name), *_]):
            return [name]
        case ast.Import(names=aliases):
            return [part for alias in aliases for part in alias.name.split(".")]
        case ast.ImportFrom(module=module, names=aliases, level=0):
            return module.split(".") + [alias.name for alias in aliases]
    return []


@rule("python-private", "the private parts and the stack frames of the standard library change with each version",
      {"client/python/a.py": "def f(lock):\n    return lock._is_owned()\n"},
      {"client/python/a.py": "def f(connection):\n    connection._create_connection = f\n"},
      {"client/python/a.py": "def f(frame):\n    return frame.f_locals\n"},
      {"client/python/a.py": "import _thread\n"})
def python_private(tree):
    modules = {path: ast.parse(text) for path, text in tree.matching("client/python/*.py", "examples/*.py")}
    own = defined_names(modules.values())
    for path, module in modules.items():
        for node in ast.walk(module):
            for name in used_names(node):
                if name in FRAME_PARTS or (is_private(name) and name not in own):
                    yield path, node.lineno, name


@rule("unit-programs", "a minimal system has no procps, so use a command of the shell or add a dependency",
      {"debian/a.service": "[Service]\nExecReload=/bin/kill -HUP $MAINPID\n"})
def unit_programs(tree):
    for path, text in tree.matching("*.service"):
        for number, line in enumerate(text.splitlines(), 1):
            if (command := re.match(r"Exec\w+=[-+@!:]*(\S+)", line)) and command[1] not in UNIT_PROGRAMS:
                yield path, number, command[1]


word_rule("close-range", "old kernels and seccomp filters refuse close_range(), whereas closefrom() always works",
          {"cli/a.cpp": "// A.\nvoid f() { ::close_range(3, ~0u, 0); }\n"}, r"\bclose_range\(")
word_rule("views", "Clang 14, which builds the sanitizers and fuzzers, cannot compile the views of libstdc++ 12",
          {"cli/a.cpp": "// A.\nauto f() { return std::views::iota(0, 1); }\n"}, r"\bviews::")
