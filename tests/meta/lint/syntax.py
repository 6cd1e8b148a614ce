"""Parses C++ and the JavaScript of the pages just far enough for statements.py: into brackets and operators.

The parser relies on formatted code. For example, `a && b` has a space before the operator and `T&& b` does not.
"""

import functools
import re

PAGES = ("view/timeline/page.html", "gateway/dashboard/*.js")
ASSIGNMENTS = {"=", "+=", "-=", "*=", "/=", "%=", "|=", "&=", "^=", "<<=", ">>=", ">>>=", "&&=", "||=", "??="}
LOGICAL = {"&&", "||"}

# The lookahead skips other characters quickly.
TOKEN = re.compile(r"(?=[][(){},;:=!<>+*/%^&|?rtes-])"
                   r"(?:[][(){},;]|::|=>|=+|!=+|<=>|<<?=|>>?>?=|\+[+=]|-[-=]|\*=|/=|%=|\^=|&=|\|=|&&=?|\|\|=?"
                   r"|\?\?=?|\?\.(?!\d)|\?|:|return\b|throw\b|else\b|std::exchange\b)")
SCRIPT = re.compile(r"<script>(.*?)</script>", re.S)
SCRIPT_TEXT = re.compile(r"""//[^\n]*|/\*(?s:.*?)\*/|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'""")
REGEX_LITERAL = re.compile(r"/(?:\\.|\[(?:\\.|[^]\\\n])*]|[^/\\\n])+/")
BEFORE_REGEX = re.compile(r"(?:[(,=:[!&|?{;>]|\breturn)\s*$")
TEMPLATE_TEXT = re.compile(r"[`}](?:\\.|\$(?!\{)|[^`\\$])*(`|\$\{)", re.S)
CONTROL_HEAD = re.compile(r"\b(if|while|for|switch)(?: constexpr| await)? $")
NEXT_STATEMENT = re.compile(r"\s+[\w(+*$[{-]")


def is_script(path):
    return path.endswith((".html", ".js"))


def spaces(text):
    return re.sub(r"[^\n]", " ", text)


def blank_script(script):
    """Blanks the comments and literals of JavaScript. Each `${...}` of a template literal becomes `(...)`."""
    pieces = []
    braces = []  # "{" for each open brace, and "${" for each open substitution
    at = 0
    while at < len(script):
        piece = script[at]
        if found := SCRIPT_TEXT.match(script, at):
            piece = spaces(found[0]) if piece == "/" else '"' + spaces(found[0][2:]) + '"'
        elif piece == "/" and BEFORE_REGEX.search(script, max(0, at - 40), at):
            if found := REGEX_LITERAL.match(script, at):
                piece = '"' + spaces(found[0][2:]) + '"'
        elif piece == "`" or (piece == "}" and braces[-1:] == ["${"]):
            found = TEMPLATE_TEXT.match(script, at)
            first = '"' if piece == "`" else ")"
            last = '"' if found[1] == "`" else "("
            if piece == "}":
                braces.pop()
            if last == "(":
                braces.append("${")
            piece = first + spaces(found[0][2:]) + last
        elif piece == "{":
            braces.append("{")
        elif piece == "}" and braces:
            braces.pop()
        pieces.append(piece)
        at += len(piece)
    return "".join(pieces)


def only_script(page):
    """Returns an HTML page with the lines outside its scripts emptied. Returns a module unchanged."""
    if "<script>" not in page:
        return page
    parts = SCRIPT.split(page)
    return "".join(part if index % 2 else "\n" * part.count("\n") for index, part in enumerate(parts))


@functools.lru_cache
def script_of(page):
    """Returns an HTML page with everything but its JavaScript code blanked."""
    return blank_script(only_script(page))


class Node:
    """An operator, a keyword or a pair of brackets. `word` is the text of the token or the opening bracket."""

    __slots__ = ("word", "start", "end", "children")

    def __init__(self, word, start, end, children=()):
        self.word = word
        self.start = start
        self.end = end
        self.children = children


class Source:
    """A file with its comments and literals blanked. `root` is the whole file as a pair of braces."""

    def __init__(self, path, text):
        self.path = path
        self.text = text
        self.is_script = is_script(path)
        self.root = Node("{", -1, len(text) + 1, [])
        self._parse()

    def _parse(self):
        """Builds the tree. For speed, drops leading commas, and calls and subscripts without operators."""
        text = self.text
        stack = [self.root]
        for found in TOKEN.finditer(text):
            word = found[0]
            if word in "([{":
                stack.append(Node(word, found.start(), len(text), []))
            elif word in ")]}":
                if len(stack) > 1:
                    closed = stack.pop()
                    closed.end = found.end()
                    if closed.children or word == "}" or text[closed.start - 1] == " ":
                        stack[-1].children.append(closed)
            elif word != "::" and (word != "," or stack[-1].children):
                start, end = found.span()
                is_reference = word == "&&" and not text[start - 1].isspace()
                is_suffix = word.isalpha() and text[start - 1] not in " \n;{"
                if not is_reference and not is_suffix:
                    stack[-1].children.append(Node(word, start, end))

    def line(self, position):
        return self.text.count("\n", 0, position) + 1

    def keyword(self, node):
        """Returns "if", "while", "for" or "switch" if `node` is the parentheses of such a statement, otherwise None."""
        if node.word != "(" or self.text[node.start - 1] != " ":
            return None
        found = CONTROL_HEAD.search(self.text, max(0, node.start - 14), node.start)
        return found and found[1]

    def statements(self, block):
        """Yields the nodes of each statement in `block`. The head of an `if` or a loop is a statement by itself."""
        nodes = []
        for node in block.children:
            nodes.append(node)
            ends_block = node.word == "{" and NEXT_STATEMENT.match(self.text, node.end)
            if node.word in (";", "else") or ends_block or self.keyword(node):
                yield nodes
                nodes = []
        yield nodes


def split(nodes, *separators):
    """Returns the runs of `nodes` between the given separators."""
    runs = [[]]
    for node in nodes:
        if node.word in separators:
            runs.append([])
        else:
            runs[-1].append(node)
    return runs


def texts(tree):
    """Yields (path, blanked text) for each C++ file and each page."""
    for path, lines in tree.code():
        yield path, "\n".join(lines)
    for path, page in tree.matching(*PAGES):
        yield path, script_of(page)
