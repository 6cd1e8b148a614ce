// The assertion for fuzz targets.
#pragma once

/// Kills the process with a signal if `condition` is false, which the fuzzer reports as a crash.
inline void require(bool condition) {
    if (!condition) __builtin_trap();
}
