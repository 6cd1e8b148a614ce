"""Assigns end-to-end cases to tiers (docs/internals/testing.md). A case belongs to the CI tier unless it or its class
has one of the decorators below. The decorator of a case takes precedence.

The tiers are read from the source code, so that CMake and the linter know them without importing a test.

usage: tiers.py FILE...    print `FILE=TIER,...` for each test program
"""

import ast
import pathlib
import sys

TIERS = ("fast", "ci", "long")


def fast_tier(test):
    """Marks a case or a class as part of `scripts/test`."""
    return test


def long_tier(test):
    """Marks a case or a class to be run only by `scripts/test --long`."""
    return test


def marked_tier(definition, default):
    """Returns the tier that a decorator of the class or function `definition` names, or else `default`."""
    names = {decorator.id for decorator in definition.decorator_list if isinstance(decorator, ast.Name)}
    if "fast_tier" in names:
        return "fast"
    return "long" if "long_tier" in names else default


def tiers_of_cases(source):
    """Returns {"CLASS.CASE": tier} for the test program with the text `source`."""
    methods, tiers = {}, {}
    for definition in ast.parse(source).body:
        if not isinstance(definition, ast.ClassDef):
            continue
        inherited = [method for base in definition.bases for method in methods.get(ast.unparse(base), [])]
        functions = [node for node in definition.body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
        own = [function for function in functions if function.name.startswith("test")]
        methods[definition.name] = inherited + own

        # A class without a base is a mixin, whose cases run only in its subclasses.
        if definition.bases:
            for method in methods[definition.name]:
                tiers[f"{definition.name}.{method.name}"] = marked_tier(method, marked_tier(definition, "ci"))
    return tiers


if __name__ == "__main__":
    for file in sys.argv[1:]:
        used = tiers_of_cases(pathlib.Path(file).read_text(encoding="utf-8")).values()
        if not used:
            sys.exit(f"{file} has no test cases")
        print(f"{file}={','.join(tier for tier in TIERS if tier in used)}")
