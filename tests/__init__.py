"""The tests and benchmarks that are written in Python. Run a program as a module, from the root of the source tree:

    python3 -m tests.e2e.faults.kill_test Kill.test_single_member_dies
"""
