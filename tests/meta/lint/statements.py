"""Lint rules for plain statements and invariants in C++ and in the pages' JavaScript (docs/internals/style.md)."""

import functools
import re
import types

from syntax import ASSIGNMENTS, LOGICAL, PAGES, Source, is_script, split, texts
from tree import rule

CONDITION_PARTS_MAX = 3
UNCHECKED_FUNCTIONS_MAX = 20
STATEFUL_DIRECTORIES = ("daemon/", "state/", "snapshot/", "gateway/")

# The places that restrict side effects, as the findings name them.
IF, LOOP, RETURN = "the condition of an if", "the condition of a loop or switch", "a return"
TEST, BRANCH, OPERAND = "the condition of a ?:", "a branch of a ?:", "an operand of && or ||"
ASSERTION = "an assertion"  # restricts nothing, and allows long conditions
FORBIDDEN = {
    **dict.fromkeys(ASSIGNMENTS, (IF, LOOP, TEST, BRANCH, OPERAND, RETURN)),
    "std::exchange": (IF, LOOP, TEST, OPERAND),
    "++": (IF, TEST, OPERAND),
    "--": (IF, TEST, OPERAND),
}
SUSPECTS = {"return", "?", *LOGICAL}  # a statement without these words or brackets cannot violate a rule
DECLARATION = re.compile(r"\s*(?:const )?[\w:]+(?:<.*>)?[*&]*(?: const)?\s+\w+\s*", re.S)
ASSERTION_NAME = re.compile(r"\b(?:D?CHECK\w*|static_assert|EXPECT\w*|ASSERT\w*)$")
ASSIGNED = re.compile(r"\s*(?:(?:[-+*/%|&^]|<<|>>)?=(?![=>])|\+\+|--)")


def count_operators(nodes):
    """Returns the number of && and || in `nodes`, without those in the bodies of lambdas."""
    count = 0
    for node in nodes:
        if node.word == "=>":
            break
        if node.word in LOGICAL:
            count += 1
        elif node.word != "{":
            count += count_operators(node.children)
    return count


class Walker:
    """Visits the expressions of one file. `places` is always the tuple of the places that enclose the nodes."""

    def __init__(self, source, findings):
        self.source = source
        self.findings = findings

    def report(self, name, node, message):
        self.findings.append((name, self.source.path, self.source.line(node.start), message))

    def block(self, block):
        for nodes in self.source.statements(block):
            if not any(node.children or node.word in SUSPECTS for node in nodes):
                continue
            words = [node.word for node in nodes]
            if "return" in words:
                self.expressions(nodes[words.index("return"):], (RETURN,))
                continue
            if words[-1:] == [";"]:
                self.check_statement(nodes)
            self.expressions(nodes, ())

    def check_statement(self, nodes):
        """Reports a statement that uses an operator in place of an `if`."""
        for node in nodes:
            if node.word in ASSIGNMENTS or node.word in ("throw", "=>"):
                return
            if node.word == "?" or (node.word in LOGICAL and self.source.is_script):
                self.report("statements", node, f"{node.word.replace('?', '?:')} as a statement")
                return

    def check_length(self, nodes, places):
        parts = count_operators(nodes) + 1
        if parts > CONDITION_PARTS_MAX and ASSERTION not in places:
            self.report("conditions", nodes[0], f"a condition with {parts} parts")

    def head(self, head, keyword):
        """Visits the parentheses after `keyword`. Only one of their clauses is a condition."""
        clauses = split(head.children, ";")
        if keyword == "for":
            condition = clauses.pop(1) if len(clauses) == 3 else []
        else:
            condition = clauses.pop()
        for clause in clauses:
            self.expressions(clause, ())
        self.check_length(condition, ())
        words = [node.word for node in condition]
        if "=" in words:
            equals = words.index("=")
            before = self.source.text[head.start + 1:condition[equals].start]
            if DECLARATION.fullmatch(before.rpartition(";")[2]):
                condition = condition[equals + 1:]
        self.expressions(condition, (IF if keyword == "if" else LOOP,))

    def expressions(self, nodes, places):
        """Visits expressions that are separated by commas. The body of an arrow function starts afresh."""
        for expression in split(nodes, ",", ";"):
            if not expression:
                continue
            outer, *bodies = split(expression, "=>")
            self.expression(outer, places)
            for body in bodies:
                self.expression(body, ())

    def expression(self, nodes, places):
        """Divides an expression at its operator of lowest precedence."""
        words = [node.word for node in nodes]
        if "?" not in words and LOGICAL.isdisjoint(words):
            self.operands(nodes, places)
            return
        first = next(index for index, word in enumerate(words) if word == "?" or word in LOGICAL)
        value = max((index + 1 for index in range(first) if words[index] in ASSIGNMENTS), default=0)
        self.operands(nodes[:value], places)
        if "?" not in words:
            self.operands(nodes[value:], (*places, OPERAND))
            return
        question = words.index("?")
        self.check_length(nodes[value:question], places)
        self.expression(nodes[value:question], (*places, TEST))
        for branch in split(nodes[question + 1:], ":"):
            self.expression(branch, (*places, BRANCH))

    def operands(self, nodes, places):
        for node in nodes:
            if node.children:
                self.brackets(node, places)
            elif places and node.word in FORBIDDEN:
                violated = [place for place in places if place in FORBIDDEN[node.word]]
                if violated:
                    self.report("assignments", node, f"{node.word} in {violated[-1]}")

    def brackets(self, node, places):
        text = self.source.text
        if node.word == "{":
            self.block(node)
        elif keyword := self.source.keyword(node):
            self.head(node, keyword)
        elif places and self.is_lambda_head(node):
            self.expressions(node.children, ())
        else:
            if any(child.word == "?" for child in node.children):
                self.check_target(node)
            is_macro = text[node.start - 1].isupper() or text.endswith("assert", 0, node.start)
            if is_macro and ASSERTION_NAME.search(text, max(0, node.start - 30), node.start):
                places = (*places, ASSERTION)
            self.expressions(node.children, places)

    def is_lambda_head(self, node):
        """Returns True if `node` holds the captures or the parameters of a lambda."""
        if self.source.is_script:
            return self.source.text.startswith(" =>", node.end)
        before = self.source.text[node.start - 1]
        return before in " \n(" if node.word == "[" else before == "]"

    def check_target(self, node):
        """Reports the parentheses around a ?: if their value is modified."""
        text = self.source.text
        is_call = re.match(r"[\w\])>]", text[node.start - 1])
        is_modified = text.endswith(("++", "--"), 0, node.start) or ASSIGNED.match(text, node.end)
        if node.word == "(" and is_modified and not is_call:
            self.report("statements", node, "?: as the target of an assignment")


@functools.lru_cache(maxsize=1)
def all_findings(tree):
    """Returns (rule, path, line number, message) for the three rules that share one walk of the tree."""
    findings = []
    for path, text in texts(tree):
        source = Source(path, text)
        Walker(source, findings).block(source.root)
    return sorted(set(findings))


def findings_of(tree, name):
    return [finding[1:] for finding in all_findings(tree) if finding[0] == name]


def cpp(*bodies):
    """Returns an example tree for each function body."""
    return [{"wal/a.cpp": f"// A.\nvoid f() {{ {body} }}\n"} for body in bodies]


def javascript(*scripts):
    """Returns an example tree for each script."""
    return [{PAGES[0]: f"<script>\n{script}\n</script>\n"} for script in scripts]


@rule("assignments", "a side effect is easy to miss inside an expression, so give it a statement of its own",
      *cpp("if ((a = g())) h();", "while (a -= 1) h();", "for (; (a = g());) h();", "return a = b, c;",
           "x = a ? b = 1 : 2;", "x = a && (b |= c);", "if (std::exchange(a, false)) h();", "if (++a > 1) h();"),
      *javascript("if (/[/'(]/.test(a = b)) h();", "x = `${a ? (b = 1) : 2}`;"))
def assignments(tree):
    return findings_of(tree, "assignments")


@rule("statements", "an operator selects a value, so use if to select an action or a target",
      *cpp("a ? g() : h();", "if (x) a ? g() : h();", "(a ? b : c) = d;", "(a ? b : c) += d;", "++(a ? b : c);"),
      *javascript("a?.b && g();", "a === b ? g() : h();"))
def statements(tree):
    return findings_of(tree, "statements")


@rule("conditions", f"a condition with more than {CONDITION_PARTS_MAX} parts needs a named bool or a predicate",
      *cpp("if (a && b && (c || d)) g();", "for (; a && b && c && d;) g();", "return a || b || c || d ? 1 : 2;"),
      *javascript("while (a && b && c && d) g();"))
def conditions(tree):
    return findings_of(tree, "conditions")


@rule("conditionals", "a ?: inside another is hard to read, so use if, switch or a named function",
      {"wal/a.cpp": "// A.\nint a = b ? 1\n    : c ? 2 : 3;\n"},
      {"wal/a.cpp": "// A.\nint a = b ? f(1, c ? 2 : 3) : 4;\n"},
      {"wal/a.cpp": "// A.\nint a = b ? f<int, int>() : c ? 2 : 3;\n"},
      {"wal/a.cpp": "// A.\nint a = (b ? c : d) ? 1 : 2;\n"},
      *javascript("x = a === b ? 1 : c === d ? 2 : 3;", "x = a ? `${b ? 1 : 2}` : 3;"))
def conditionals(tree):
    """Finds each ?: that is part of the condition or of a branch of another."""
    token = re.compile(r"::|[=!<>]=+|\?\?|\?\.(?!\d)|\b(?:if|for|while|switch) \(|[][(){}?:,;=]")
    for path, text in texts(tree):
        # One entry per open bracket. It describes the current expression in that bracket: "" if it has no ?: so far,
        # "inner" if it has one in brackets, "?" in its first branch, and ":" in its second.
        brackets = [types.SimpleNamespace(state="", has_any=False, is_operand=False)]
        for found in token.finditer(text):
            word, current = found[0], brackets[-1]
            if word[-1] in "([{":
                brackets.append(types.SimpleNamespace(state="", has_any=False, is_operand=word in "(["))
            elif word in ")]}" and len(brackets) > 1:
                brackets.pop()
                if current.has_any and current.is_operand:
                    brackets[-1].has_any = True
                    brackets[-1].state = brackets[-1].state or "inner"
            elif word == "?":
                if current.state or any(outer.state in ("?", ":") for outer in brackets):
                    yield path, text.count("\n", 0, found.start()) + 1, "nested ?:"
                current.state, current.has_any = "?", True
            elif word == ":" and current.state == "?":
                current.state = ":"
            elif word in (",", ";", "=") and current.state != "?":
                current.state = ""


CLASS_HEAD = re.compile(r"(?<!enum )\b(?:class|struct) ((?:\w+::)*\w+)(?: final)?(?:\s+:[^;{}()]*)?\s*\{")
NOT_A_MEMBER = re.compile(r"(?:using|typedef|friend|static_assert|class|struct|enum|union)\b")


def members(text, start):
    """Returns the declarations in the class body that starts at `start`, with the contents of brackets removed."""
    outline = []
    depth = 0
    for found in re.compile(r"[(){}]|[^(){}]+").finditer(text, start):
        piece = found[0]
        if piece in ")}":
            depth -= 1
        if depth < 0:
            break
        if depth == 0:
            outline.append(piece)
        if piece in "({":
            depth += 1
    body = re.sub(r"\b(?:public|protected|private):|\[\[\w+]]", "", "".join(outline))
    body = re.sub(r"\boperator[^\w(]+\(", "operator(", body)
    removed = 1
    while removed:
        body, removed = re.subn(r"<[^<>;]*>", "", body)
    body = re.sub(r"\btemplate\b", "", body)
    declarations = (part.strip() for part in re.split(r";|(?<=\s)\{}", body))
    return [part for part in declarations if part and not NOT_A_MEMBER.match(part)]


def is_function(member):
    return "(" in member.partition("=")[0]


def is_mutable_data(member):
    declarator = member.partition("=")[0]
    is_constant = re.search(r"\bconstexpr\b|\bconst\b[^*]*$", declarator)
    return not is_function(member) and not is_constant and "&" not in declarator


def has_caller(tree, path, name):
    """Returns True if the class's own files call check_invariants(), or a file calls it on an object of the class.

    Without types, the second test is approximate: the caller or its header must mention the class.
    """
    code = dict(tree.code())
    for other, lines in code.items():
        if "check_invariants" not in tree.text[other]:
            continue
        text = "\n".join(lines)
        stem = other.rpartition(".")[0]
        is_own = stem == path.rpartition(".")[0] or re.search(rf"^\S.* {name}::\w+\(", text, re.M)
        if is_own and re.search(r"(?<!bool )(?<!void )(?<![:.>])\bcheck_invariants\(", text):
            return True
        short_name = name.rpartition("::")[2]  # the enclosing class does not qualify a nested one
        knows_class = re.search(rf"\b{short_name}\b", text + "\n".join(code.get(stem + ".h", ())))
        if knows_class and re.search(r"(?:\.|->)check_invariants\(", text):
            return True
    return False


def large_class(path, extra=""):
    """Returns an example tree with a class that has state and too many functions to go unchecked."""
    return {path: "// A.\nclass A {\n" + "    void f() {}\n" * 21 + f"    int a_ = g();\n{extra}}};\n"}


@rule("invariants", f"a class with mutable state and more than {UNCHECKED_FUNCTIONS_MAX} functions checks that state",
      large_class("daemon/a.h"), large_class("state/a.cpp"),
      large_class("gateway/a.h", "    bool check_invariants() const;\n"),
      large_class("snapshot/a.h", "    struct B { bool check_invariants() const override; };\n"))
def invariants(tree):
    for path, text in texts(tree):
        if not path.startswith(STATEFUL_DIRECTORIES) or is_script(path):
            continue
        for head in CLASS_HEAD.finditer(text):
            name = head[1]
            declared = members(text, head.end())
            functions = [member for member in declared if is_function(member)]
            has_state = any(is_mutable_data(member) for member in declared)
            if len(functions) <= UNCHECKED_FUNCTIONS_MAX or not has_state:
                continue
            number = text.count("\n", 0, head.start()) + 1
            check = next((function for function in functions if " check_invariants(" in function), None)
            if not check:
                yield path, number, f"{name} has {len(functions)} functions and no check_invariants()"
            elif not re.search(r"\b(?:override|final)\b", check) and not has_caller(tree, path, name):
                yield path, number, f"nothing calls {name}::check_invariants()"
