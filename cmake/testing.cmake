# Functions that define test programs and register tests. docs/internals/testing.md describes the tiers.

# raftd_add_test(<kind>.<name> <tier> [PROGRAMS <target>...] [NEEDS <group>...] [START_EARLY] COMMAND <argument>...
#                [PROPERTIES <name> <value>...])
#
# Registers a test that runs in the build directory, with its kind and its tier as labels. The tier is `fast`, `ci`,
# `long`, or `core` for the part of the fast tier that runs none of raftd's programs.
#
# scripts/test builds only the PROGRAMS of the tests that it runs, and installs only their NEEDS, which are groups of
# packages in scripts/setup. Use START_EARLY for the slowest tests of a tier, which would otherwise finish long after
# the others.
function(raftd_add_test name tier)
    cmake_parse_arguments(PARSE_ARGV 2 ARG "START_EARLY" "" "PROGRAMS;NEEDS;COMMAND;PROPERTIES")
    if(NOT tier MATCHES "^(core|fast|ci|long)$")
        message(FATAL_ERROR "${name} has the unknown tier ${tier}")
    endif()
    add_test(NAME ${name} WORKING_DIRECTORY ${PROJECT_BINARY_DIR}
             COMMAND ${Python3_EXECUTABLE} -IBS ${PROJECT_SOURCE_DIR}/tests/measure.py ${ARG_COMMAND})

    string(REGEX MATCH "^[^.]+" kind ${name})
    list(TRANSFORM ARG_NEEDS PREPEND needs:)
    list(TRANSFORM ARG_PROGRAMS PREPEND builds:)
    set(labels ${kind} ${tier} ${ARG_NEEDS} ${ARG_PROGRAMS})
    if(tier STREQUAL core)
        list(APPEND labels fast)
    endif()

    # The timeout only stops a test that hangs. In a large tier, a low-priority test may wait a long time for the CPU.
    set(timeout 600)
    if(tier STREQUAL ci)
        set(timeout 3000)
    elseif(tier STREQUAL long)
        set(timeout 7200)
    endif()
    if(RAFTD_COVERAGE OR RAFTD_SANITIZE)
        math(EXPR timeout "${timeout} * 6")
    endif()

    set_tests_properties(${name} PROPERTIES LABELS "${labels}" TIMEOUT ${timeout} ${ARG_PROPERTIES})
    if(ARG_START_EARLY)
        set_tests_properties(${name} PROPERTIES COST 1000)
    endif()
endfunction()

# raftd_add_cpu_test(<kind>.<name> <tier> <program> <argument>... [START_EARLY] [PROPERTIES <name> <value>...])
#
# Registers a CPU-bound test. It runs at a low priority, so that it does not delay concurrent end-to-end tests.
function(raftd_add_cpu_test name tier program)
    raftd_add_test(${name} ${tier} PROGRAMS ${program} COMMAND nice $<TARGET_FILE:${program}> ${ARGN})
endfunction()

# Test code is not optimized by default, which makes it compile three times faster. _FORTIFY_SOURCE requires
# optimization.
set(RAFTD_TEST_OPTIONS -O0)
if(RAFTD_HARDEN)
    set(RAFTD_TEST_OPTIONS -Og $<$<CXX_COMPILER_ID:GNU>:-Wno-maybe-uninitialized>)
endif()

# GCC rejects a precompiled header that was built with different flags, so test programs (-fPIE) have their own.
foreach(pch raftd_test_pch raftd_busy_test_pch)
    raftd_add_pch(${pch} HEADERS <gtest/gtest.h> ${RAFTD_PROTO_PCH_HEADERS} LINK GTest::gtest fmt::fmt raftd_pb)
    set_target_properties(${pch} PROPERTIES POSITION_INDEPENDENT_CODE OFF)
    target_compile_options(${pch} PRIVATE -fPIE)
endforeach()
target_compile_options(raftd_test_pch PRIVATE ${RAFTD_TEST_OPTIONS})

# raftd_add_test_program(<name> [BUSY] [BATCH_SIZE <files>] SOURCES <file>... LINK <library>...)
#
# Defines a GoogleTest program. BUSY enables optimization, for tests that spend much of their time in test code. It
# needs a second precompiled header, which is slow to compile, so the fast tier should not use it.
function(raftd_add_test_program name)
    cmake_parse_arguments(ARG "BUSY" "BATCH_SIZE" "SOURCES;LINK" ${ARGN})
    if(NOT ARG_BATCH_SIZE)
        set(ARG_BATCH_SIZE ${RAFTD_UNITY_TESTS})
    endif()
    add_executable(${name} ${ARG_SOURCES})
    raftd_unity_build(${name} ${ARG_BATCH_SIZE})
    target_link_libraries(${name} PRIVATE ${ARG_LINK} GTest::gtest fmt::fmt)
    target_compile_definitions(${name} PRIVATE RAFTD_SOURCE_DIR="${PROJECT_SOURCE_DIR}")
    if(ARG_BUSY)
        target_precompile_headers(${name} REUSE_FROM raftd_busy_test_pch)
    else()
        target_precompile_headers(${name} REUSE_FROM raftd_test_pch)
        target_compile_options(${name} PRIVATE ${RAFTD_TEST_OPTIONS})
    endif()
endfunction()

# raftd_add_unit_tests(<name> <tier> [START_EARLY] <arguments of raftd_add_test_program>...)
#
# Defines the program test_<name> and the test unit.<name>. The cases that are listed in tests/unit/slow_cases.txt
# become the separate tests unit.<name>.ci and unit.<name>.long.
function(raftd_add_unit_tests name tier)
    cmake_parse_arguments(ARG "START_EARLY" "" "" ${ARGN})
    raftd_add_test_program(test_${name} ${ARG_UNPARSED_ARGUMENTS} LINK GTest::gtest_main)

    set(slow_cases_file ${PROJECT_SOURCE_DIR}/tests/unit/slow_cases.txt)
    set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${slow_cases_file})
    set(slow_cases "")
    foreach(slow_tier ci long)
        file(STRINGS ${slow_cases_file} cases REGEX "^${slow_tier} ${name} ")
        list(TRANSFORM cases REPLACE "^${slow_tier} ${name} " "")
        list(APPEND slow_cases ${cases})
        list(JOIN cases : cases)
        if(cases)
            raftd_add_cpu_test(unit.${name}.${slow_tier} ${slow_tier} test_${name} --gtest_brief=1
                               --gtest_filter=${cases})
        endif()
    endforeach()
    list(JOIN slow_cases : slow_cases)

    set(scheduling "")
    if(ARG_START_EARLY)
        set(scheduling START_EARLY)
    endif()
    raftd_add_cpu_test(unit.${name} ${tier} test_${name} --gtest_brief=1 --gtest_filter=-${slow_cases} ${scheduling})
endfunction()
