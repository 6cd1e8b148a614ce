# Functions that define test programs and register tests. A test belongs to the long tier if one of its labels
# contains `long`.

# raftd_add_test(<name> LABELS <label>... [START_EARLY] COMMAND <argument>... [PROPERTIES <name> <value>...])
#
# Registers a test that runs in the build directory. Use START_EARLY for the slowest tests of a tier, which would
# otherwise finish long after the others.
function(raftd_add_test name)
    cmake_parse_arguments(PARSE_ARGV 1 ARG "START_EARLY" "" "LABELS;COMMAND;PROPERTIES")
    add_test(NAME ${name} COMMAND ${ARG_COMMAND} WORKING_DIRECTORY ${PROJECT_BINARY_DIR})
    # The timeout only stops a test that hangs. In the long tier, a low-priority test may wait a long time for the CPU.
    set(timeout 600)
    if(ARG_LABELS MATCHES long)
        set(timeout 3000)
    endif()
    if(RAFTD_COVERAGE OR RAFTD_SANITIZE)
        math(EXPR timeout "${timeout} * 6")
    endif()
    set_tests_properties(${name} PROPERTIES LABELS "${ARG_LABELS}" TIMEOUT ${timeout} ${ARG_PROPERTIES})
    if(ARG_START_EARLY)
        set_tests_properties(${name} PROPERTIES COST 1000)
    endif()
endfunction()

# raftd_add_cpu_test(<name> <labels> <program> <argument>... [START_EARLY] [PROPERTIES <name> <value>...])
#
# Registers a CPU-bound test. It runs at a low priority, so that it does not delay concurrent end-to-end tests.
function(raftd_add_cpu_test name labels program)
    raftd_add_test(${name} LABELS ${labels} COMMAND nice $<TARGET_FILE:${program}> ${ARGN})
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
# needs a second precompiled header, which is slow to compile, so only programs of the long tier should use it.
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

# raftd_add_unit_tests(<name> [LONG] [START_EARLY] <arguments of raftd_add_test_program>...)
#
# Defines the program test_<name> and the test unit.<name>. LONG puts the whole program in the long tier. The cases
# that are listed in tests/unit/long_cases.txt become the separate test unit.<name>.long.
function(raftd_add_unit_tests name)
    cmake_parse_arguments(ARG "LONG;START_EARLY" "" "" ${ARGN})
    raftd_add_test_program(test_${name} ${ARG_UNPARSED_ARGUMENTS} LINK GTest::gtest_main)

    set(long_cases_file ${PROJECT_SOURCE_DIR}/tests/unit/long_cases.txt)
    set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${long_cases_file})
    file(STRINGS ${long_cases_file} long_cases REGEX "^${name} ")
    list(TRANSFORM long_cases REPLACE "^${name} +" "")
    list(JOIN long_cases : long_cases)

    set(labels unit)
    if(ARG_LONG)
        list(APPEND labels long)
        set_property(GLOBAL APPEND PROPERTY RAFTD_LONG_UNIT_PROGRAMS test_${name})
    endif()
    set(scheduling "")
    if(ARG_START_EARLY)
        set(scheduling START_EARLY)
    endif()
    raftd_add_cpu_test(unit.${name} "${labels}" test_${name} --gtest_brief=1 --gtest_filter=-${long_cases}
                       ${scheduling})
    if(long_cases)
        raftd_add_cpu_test(unit.${name}.long "unit;long" test_${name} --gtest_brief=1 --gtest_filter=${long_cases})
    endif()
endfunction()
