# Defines raftd_flags, which carries the warnings, hardening and sanitizers for all targets. The presets in
# CMakePresets.json set these options.
option(RAFTD_WERROR "Treat warnings as errors if the compiler is GCC 12, which CI uses" OFF)
option(RAFTD_DCHECK "Enable assertions that take linear time" OFF)
option(RAFTD_HARDEN "Enable the hardening for releases, which costs a few percent of run time" OFF)
option(RAFTD_COVERAGE "Measure line and branch coverage (requires clang)" OFF)
option(RAFTD_CCACHE "Compile through ccache if it is installed" OFF)
# Level 2 doubles the build time.
set(RAFTD_DEBUG_INFO 1 CACHE STRING "Debug information level (-gN): 1 has line numbers, 2 adds variables")
set(RAFTD_SANITIZE "" CACHE STRING "Value for -fsanitize=, such as address,undefined or thread")

set(RAFTD_CCACHE_LAUNCHER "")
if(RAFTD_CCACHE)
    find_program(RAFTD_CCACHE_PROGRAM ccache)
    if(RAFTD_CCACHE_PROGRAM)
        # Caching precompiled headers requires these two settings and GCC's -fpch-preprocess.
        set(RAFTD_CCACHE_LAUNCHER
            ${CMAKE_COMMAND} -E env CCACHE_SLOPPINESS=pch_defines,time_macros ${RAFTD_CCACHE_PROGRAM})
        set(CMAKE_CXX_COMPILER_LAUNCHER ${RAFTD_CCACHE_LAUNCHER})
    endif()
endif()

# A cross compiler cannot find mold, and a release build must not depend on whether mold is installed.
find_program(RAFTD_MOLD_PROGRAM ld.mold)
if(RAFTD_MOLD_PROGRAM AND PROJECT_IS_TOP_LEVEL AND NOT CMAKE_CROSSCOMPILING AND NOT RAFTD_HARDEN)
    add_link_options(-fuse-ld=mold)
endif()
add_link_options($<$<STREQUAL:$<TARGET_PROPERTY:TYPE>,EXECUTABLE>:-pie> -Wl,-z,relro,-z,now)

add_library(raftd_flags INTERFACE)
function(raftd_add_flags)
    target_compile_options(raftd_flags INTERFACE ${ARGN})
endfunction()
function(raftd_add_definition definition)
    target_compile_definitions(raftd_flags INTERFACE ${definition})
endfunction()

# lib/ and include/ are also include roots, so lib/base/entry.h is included as "base/entry.h".
target_include_directories(raftd_flags INTERFACE
    ${PROJECT_SOURCE_DIR} ${PROJECT_SOURCE_DIR}/lib ${PROJECT_SOURCE_DIR}/include ${RAFTD_GENERATED_DIR})
target_compile_features(raftd_flags INTERFACE cxx_std_20)
raftd_add_flags(-Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wold-style-cast -Wnon-virtual-dtor
                -g${RAFTD_DEBUG_INFO} -fno-omit-frame-pointer -fstack-protector-strong)
raftd_add_definition(_GLIBCXX_ASSERTIONS)

if(CMAKE_CXX_COMPILER_ID STREQUAL GNU)
    # At -O2, GCC 12 reports false out-of-bounds accesses in its own headers. -Wsubobject-linkage mistakes the source
    # files of a unity build for headers.
    raftd_add_flags(-Wno-array-bounds -Wno-stringop-overflow -Wno-stringop-overread -Wno-subobject-linkage
                    -fpch-preprocess)
    # GCC spends a fifth of its time on garbage collection. Delay the first collection until the heap reaches 700 MB.
    raftd_add_flags(--param=ggc-min-heapsize=700000)
else()
    raftd_add_flags(-Wthread-safety -Wno-unused-private-field -Wno-shadow)  # The GCC build checks shadowing.
endif()
# Another compiler or architecture may have new warnings, which must not stop a user's build.
if(RAFTD_WERROR
   AND "${CMAKE_SYSTEM_PROCESSOR} ${CMAKE_CXX_COMPILER_ID} ${CMAKE_CXX_COMPILER_VERSION}" MATCHES "^x86_64 GNU 12\\.")
    raftd_add_flags(-Werror)
endif()
if(RAFTD_DCHECK)
    raftd_add_definition(RAFTD_DCHECK)
endif()
if(RAFTD_HARDEN)
    raftd_add_flags(-fstack-clash-protection)
    if(CMAKE_SYSTEM_PROCESSOR MATCHES "aarch64|arm64")
        raftd_add_flags(-mbranch-protection=standard)
    elseif(CMAKE_SYSTEM_PROCESSOR MATCHES "x86_64|AMD64")
        raftd_add_flags(-fcf-protection)
    endif()
    raftd_add_definition(_FORTIFY_SOURCE=2)
endif()

if(RAFTD_COVERAGE)
    # Only product code is instrumented, because counters in tests and third-party code would dominate the run time.
    set(profile_list backup cli client conf daemon gateway lib raft snapshot view wal)
    list(TRANSFORM profile_list REPLACE ".+" "src:${PROJECT_SOURCE_DIR}/\\0/*\n")
    list(JOIN profile_list "" profile_list)
    file(CONFIGURE OUTPUT profile_list.txt CONTENT "${profile_list}")
    # %c keeps the counters in a memory-mapped file, so they survive SIGKILL. %m shares that file between all
    # processes of a program.
    set(RAFTD_COVERAGE_FLAG -fprofile-instr-generate=${PROJECT_BINARY_DIR}/counts/%c%m.profraw)
    raftd_add_flags(${RAFTD_COVERAGE_FLAG} -fcoverage-mapping -fprofile-list=${PROJECT_BINARY_DIR}/profile_list.txt
                    -fprofile-update=atomic "SHELL:-mllvm -runtime-counter-relocation")
    add_link_options(${RAFTD_COVERAGE_FLAG})
else()
    raftd_add_flags(-ffile-prefix-map=${PROJECT_SOURCE_DIR}/=)
endif()
if(RAFTD_FUZZ)
    raftd_add_flags(-fsanitize=fuzzer-no-link)  # libFuzzer needs coverage feedback from the libraries too.
endif()
if(RAFTD_SANITIZE)
    raftd_add_flags(-fsanitize=${RAFTD_SANITIZE} -fno-sanitize-recover=all -DRAFTD_SANITIZED)
    add_link_options(-fsanitize=${RAFTD_SANITIZE})
    # The vptr check opens a pipe to probe memory, so it rejects every object in a process that has run out of file
    # descriptors.
    raftd_add_flags(-fno-sanitize=vptr)
    if(RAFTD_SANITIZE MATCHES thread)
        # ThreadSanitizer does not support fences. Asio works without them.
        raftd_add_definition(BOOST_ASIO_DISABLE_FENCED_BLOCK)
        # If __SANITIZE_THREAD__ is defined, the class layouts in protobuf's headers do not match Debian's library.
        raftd_add_flags(-U__SANITIZE_THREAD__ -D_GLIBCXX_TSAN=1)
    endif()
    if(CMAKE_CXX_COMPILER_ID STREQUAL GNU)
        raftd_add_flags(-Wno-maybe-uninitialized)  # GCC 12 reports a false positive in the instrumented <regex>.
        raftd_add_flags(-Wno-tsan)  # GCC warns about each fence.
    endif()
endif()

# CLI11 and nlohmann-json are slow to optimize and are not on a hot path, so the files that include them use these
# options. RAFTD_COLD_OPTIONS is for other code on which the tests spend little time.
set(RAFTD_CLI11_OPTIONS -O0)
set(RAFTD_JSON_OPTIONS -O1)
set(RAFTD_COLD_OPTIONS "")
if(RAFTD_HARDEN)
    set(RAFTD_CLI11_OPTIONS -O1)  # _FORTIFY_SOURCE requires optimization.
elseif(RAFTD_FUZZ)
    # Parsers are the hot path of a fuzzer. The asan preset still checks them for undefined behavior.
    set(RAFTD_CLI11_OPTIONS -O1 -fno-sanitize=undefined)
    set(RAFTD_JSON_OPTIONS ${RAFTD_CLI11_OPTIONS})
elseif(CMAKE_CXX_FLAGS_RELWITHDEBINFO STREQUAL -O1 AND CMAKE_CXX_COMPILER_ID STREQUAL GNU)
    # -Og compiles a sixth faster than -O1. Unlike -O0, it can use the same precompiled headers. It causes false
    # warnings about std::optional.
    set(RAFTD_COLD_OPTIONS -Og -Wno-maybe-uninitialized)
endif()
