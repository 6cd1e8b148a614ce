"""Checks whether the history of a single register is linearizable.

Uses the Wing and Gong search with Lowe's memoization: no pair of completed operations and register value is explored
twice. Keys are independent, so a history with several keys is checked one key at a time."""

import dataclasses

NEVER = float("inf")


@dataclasses.dataclass
class Op:
    """One client operation. If the outcome is unknown, `ended` is NEVER and `result` is None, and the operation may
    take effect at any time after `began`, or never. Operations that definitely failed are left out of a history."""
    kind: str  # get, set, delete, cas
    began: float
    ended: float = NEVER
    value: object = None  # set and cas: the new value
    old: object = None  # cas
    result: object = None  # get: the value seen; cas: True or False; the others: True
    client: object = None


def step(value, op):
    """Applies `op` to a register that holds `value`. Returns (whether op's result is consistent, the new value)."""
    if op.kind == "get":
        return op.result == value, value
    if op.kind == "set":
        return True, op.value
    if op.kind == "delete":
        return True, None
    matches = value == op.old
    if op.ended == NEVER:
        return True, op.value if matches else value
    return op.result == matches, op.value if matches else value


class _Event:
    """The start or end of an operation, as a node of a doubly linked list that supports undoing a removal."""
    __slots__ = ("op", "number", "end", "before", "after")

    def __init__(self, op, number, end):
        self.op, self.number, self.end = op, number, end
        self.before = self.after = None

    def unlink(self):
        self.before.after = self.after
        if self.after is not None:
            self.after.before = self.before

    def relink(self):
        self.before.after = self
        if self.after is not None:
            self.after.before = self


def _events(history):
    """Returns the head of the time-ordered event list. End events have `end` None. On a tie, starts come first."""
    marks = []
    for number, op in enumerate(history):
        last = _Event(op, number, None)
        marks.append((op.began, 0, number, _Event(op, number, last)))
        marks.append((op.ended, 1, number, last))
    marks.sort(key=lambda mark: mark[:3])
    head = at = _Event(None, -1, None)
    for mark in marks:
        at.after, mark[3].before = mark[3], at
        at = mark[3]
    return head


def linearizable(history, value=None, steps_max=20_000_000):
    """Returns True if the operations on one key, whose initial value is `value`, are linearizable.

    An operation with an unknown outcome that never took effect is ordered last. Raises ValueError if the search is
    still undecided after `steps_max` steps."""
    head = _events(history)
    done, tried, stack = 0, set(), []
    event = head.after
    for _ in range(steps_max):
        if head.after is None:
            return True
        if event.end is not None:
            fits, then = step(value, event.op)
            key = (done | 1 << event.number, then)
            if fits and key not in tried:
                tried.add(key)
                stack.append((event, value, done))
                done, value = key
                event.unlink()
                event.end.unlink()
                event = head.after
            else:
                event = event.after
        elif not stack:
            return False
        else:
            # An operation ended before it was linearized, so an earlier choice was wrong. Backtrack.
            event, value, done = stack.pop()
            event.end.relink()
            event.relink()
            event = event.after
    raise ValueError(f"{len(history)} operations: undecided after {steps_max} steps")


def first_contradiction(history):
    """Returns, as text, the last operations of the shortest prefix (by end time) that is not linearizable."""
    ends = sorted(op.ended for op in history if op.ended != NEVER)

    def cut(end):
        kept = [op for op in history if op.began <= end]
        return [op if op.ended <= end else dataclasses.replace(op, ended=NEVER, result=None) for op in kept
                if op.ended <= end or op.kind != "get"]

    low, high = 0, len(ends) - 1
    while low < high:
        middle = (low + high) // 2
        if linearizable(cut(ends[middle])):
            low = middle + 1
        else:
            high = middle
    return "\n".join(map(str, sorted(cut(ends[low]), key=lambda op: op.began)[-25:]))
