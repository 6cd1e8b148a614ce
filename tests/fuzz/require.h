// What a fuzz target expects of whatever it was given.
#pragma once

/// Ends the process by a signal, which a fuzzer takes for a finding.
inline void require(bool condition) {
    if (!condition) __builtin_trap();
}
