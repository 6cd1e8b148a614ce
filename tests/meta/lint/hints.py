"""The lint rule that keeps hints safe to paste into a shell.

It finds each command in a string literal, and each expression that is formatted into the command or appended to it.
Such an expression must be quoted, unless this file lists it as one that cannot contain a special character.
"""

import re
from collections.abc import Iterator

from tree import Tree, rule

STRING = r'"(?:[^"\\\n]|\\.)*"'
TOKEN = re.compile(rf"{STRING}|'(?:[^'\\]|\\.)'|::|.", re.DOTALL)
COMMENT_OR_LITERALS = re.compile(rf"//.*|'(?:[^'\\]|\\.)'|({STRING}(?:\s*{STRING})*)")
PLACEHOLDER = re.compile(r"\{(\d?)[^{}]*\}")

# A command starts a sentence or follows a word that introduces it, and ends where the prose continues.
COMMAND = re.compile(
    r"(?:^|\b(?:run|with|or|then|use|and) |&& |[:;,] |\()"
    r"(?:raftctl|systemctl|journalctl|kubectl|curl|sudo|rm|mv|cp|cd|ls|chmod|chown|mkdir|kill)(?= )"
    r"(.*?)(?=[,;.] | (?:and|or|to|if|on|then|in|for|with|when|again|shows?|supervises)\b|\\n|$)")

# Expressions that quote their result, or that consist of flags which were quoted when they were assembled.
QUOTED = rf"{STRING}|(?:shell_quote|shell_join|command_line|session_suffix|\w+_flags?)\(.*\)"
ASSEMBLED = r"command|flags|arguments|records|hosts|example"
NUMBER = (r"std::to_string\(.*\)|.*(?:lsn|lsn_next|pid|count|number\(\)|upto|_s)|end|from|nearest|start|1"
          r"|in_doubt_\.(?:first|last|producer)|fmt::gmtime\(.*\)|after_ms % 1000"
          r"|fmt::format\(\"-\{\}\", in_doubt_\.last\)")
# The names of members, topics, tokens and checkpoints are validated, unlike those of cursors, producers and groups.
VALIDATED_NAME = (r"(?:.*\b(?:member|spec|info|identity|settings|self|from|to|other|lagging|row|token|key|topic"
                  r"|front\(\))(?:\.|->)name(?:\(\))?)|.*\b(?:member_name|self_name|node|user)|gateway->member"
                  r"|plan\.steps\.missing\(0\)")
CONSTANT = r"verb|permission_name|(?:name_of|fault_kind_name)\(.*\)"
PLAIN = re.compile(f"{QUOTED}|{ASSEMBLED}|{NUMBER}|{VALIDATED_NAME}|{CONSTANT}")

# In these files, the variables below hold validated names too.
VAGUE_NAME = re.compile(
    r"names?|names\[i\]|names\.front\(\)|remote_names|options\.name|first|base|fmt::join\(stopped, \" \"\)")
FILES_WITH_VALIDATED_NAMES = (
    "cli/cluster/observe.cpp", "cli/local/", "cli/membership/", "daemon/peers/handshake.cpp",
    "daemon/requests/member_requests.cpp", "daemon/retention/erasure_judge.cpp", "state/state.cpp", "view/advice.cpp",
    "view/diagnosis.cpp", "view/top.cpp",
    *(f"cli/commands/{name}.cpp"
      for name in ("checkpoint", "doctor", "events", "fsck", "member", "restart", "run", "start", "tls", "topic")))


def split(code: str, separators: str) -> list[str]:
    """Splits `code` at the `separators` outside of brackets, up to the end of the enclosing brackets or statement."""
    parts, depth = [""], 0
    for token in TOKEN.findall(code):
        depth += (token in ("(", "[", "{")) - (token in (")", "]", "}"))
        if depth < 0 or (depth == 0 and token == ";"):
            break
        if depth == 0 and len(token) == 1 and token in separators:
            parts.append("")
        else:
            parts[-1] += token
    return [" ".join(part.split()) for part in parts]


def operands(expression: str) -> Iterator[str]:
    """Yields the expressions whose text `expression` can contain: its terms and the branches of its conditionals."""
    for branch in split(expression, ":"):
        *_, value = split(branch, "?")
        for term in split(value, "+"):
            if term.startswith("(") and split(term[1:], "")[0] == term[1:-1].strip():
                yield from operands(term[1:-1])
            elif term:
                yield term


def command_arguments(text: str, following: list[str]) -> Iterator[str]:
    """Yields the expressions in the commands of the literal `text`. `following` is the rest of its argument, and then
    the later arguments of its call."""
    for command in COMMAND.finditer(text):
        for placeholder in PLACEHOLDER.finditer(text, *command.span(1)):
            index = int(placeholder[1] or len(PLACEHOLDER.findall(text, 0, placeholder.start()))) + 1
            yield from operands(following[index]) if index < len(following) else ["{}"]
        if command.end(1) == len(text) and following[0].startswith("+"):
            yield from operands(split(following[0], ":")[0])


@rule("hint-quoting", "users paste hints into a shell, so build a command with shell_join() or shell_quote()",
      {"cli/a.cpp": '// A.\nauto hint = "run chmod 600 " + path;\n'},
      {"cli/a.cpp": '// A.\nauto hint = fmt::format("raftctl tail --from {} --cursor {}", lsn, name);\n'},
      {"cli/a.cpp": '// A.\nauto hint = "cp " + shell_quote(file) + " " + (is_new ? dir : "DIR");\n'})
def hint_quoting(tree: Tree) -> Iterator[tuple[str, int, str]]:
    for path, code in tree.matching("*.h", "*.cpp"):
        if path.startswith(("tests/", "sim/")):
            continue

        for literals in COMMENT_OR_LITERALS.finditer(code):
            text = "".join(literal[1:-1] for literal in re.findall(STRING, literals[1] or ""))
            if not COMMAND.search(text):
                continue
            for argument in command_arguments(text, split(code[literals.end():literals.end() + 1000], ",")):
                is_name = path.startswith(FILES_WITH_VALIDATED_NAMES) and VAGUE_NAME.fullmatch(argument)
                if not is_name and not PLAIN.fullmatch(argument):
                    yield path, code.count("\n", 0, literals.start()) + 1, f"`{argument}` is not quoted"
