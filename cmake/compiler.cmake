# Warnings, hardening, sanitizers and speed-ups of the build that all targets share. Presets set the options.
option(RAFTD_WERROR "Treat warnings as errors if the compiler is GCC 12, which CI uses" OFF)
option(RAFTD_DCHECK "Checks that cost linear time" OFF)
option(RAFTD_HARDEN "Hardening that costs a few percent (releases)" OFF)
option(RAFTD_COVERAGE "Count the lines and branches that are taken (clang)" OFF)
# Variables double the time that a build takes.
set(RAFTD_DEBUG_INFO 1 CACHE STRING "Debug information, as in -gN: 1 has lines and calls, 2 has variables too")
set(RAFTD_SANITIZE "" CACHE STRING "Sanitizers, as in -fsanitize=: address,undefined or thread")

if(NOT CMAKE_BUILD_TYPE)
    set(CMAKE_BUILD_TYPE RelWithDebInfo)
endif()
find_program(CCACHE ccache)
if(CCACHE)
    # Precompiled headers need these two sloppinesses and, of GCC, -fpch-preprocess.
    set(launcher ${CMAKE_COMMAND} -E env CCACHE_SLOPPINESS=pch_defines,time_macros ${CCACHE})
    set(CMAKE_C_COMPILER_LAUNCHER ${launcher})
    set(CMAKE_CXX_COMPILER_LAUNCHER ${launcher})
endif()
find_program(MOLD ld.mold)
# A cross compiler cannot find mold, and a release build must not depend on whether mold is installed.
if(MOLD AND NOT CMAKE_CROSSCOMPILING AND NOT RAFTD_HARDEN)
    add_link_options(-fuse-ld=mold)
endif()
add_link_options($<$<STREQUAL:$<TARGET_PROPERTY:TYPE>,EXECUTABLE>:-pie> -Wl,-z,relro,-z,now)

# What every target is compiled with.
add_library(raftd_flags INTERFACE)
function(raftd_compile)
    target_compile_options(raftd_flags INTERFACE ${ARGN})
endfunction()
function(raftd_define definition)
    target_compile_definitions(raftd_flags INTERFACE ${definition})
endfunction()
target_include_directories(raftd_flags INTERFACE ${CMAKE_SOURCE_DIR} ${CMAKE_BINARY_DIR}/generated)
target_compile_features(raftd_flags INTERFACE cxx_std_20)
raftd_compile(-Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wold-style-cast -Wnon-virtual-dtor
              -g${RAFTD_DEBUG_INFO} -fno-omit-frame-pointer -fstack-protector-strong)
raftd_define(_GLIBCXX_ASSERTIONS)

if(CMAKE_CXX_COMPILER_ID STREQUAL GNU)
    # Array and string bounds: GCC 12 raises false alarms inside its own headers at -O2. Subobject linkage: it takes a
    # file that is compiled with others for a header.
    raftd_compile(-Wno-array-bounds -Wno-stringop-overflow -Wno-stringop-overread -Wno-subobject-linkage
                  -fpch-preprocess)
    # The compiler's own garbage collection costs a fifth of its time, and a file needs 0.7 GB at most without it.
    raftd_compile(--param=ggc-min-heapsize=700000)
else()
    raftd_compile(-Wthread-safety -Wno-unused-private-field -Wno-shadow)  # GCC checks shadowing
endif()
# Another compiler or architecture may have new warnings, which must not stop a user's build.
if(RAFTD_WERROR
   AND "${CMAKE_SYSTEM_PROCESSOR} ${CMAKE_CXX_COMPILER_ID} ${CMAKE_CXX_COMPILER_VERSION}" MATCHES "^x86_64 GNU 12\\.")
    raftd_compile(-Werror)
endif()
if(RAFTD_DCHECK)
    raftd_define(RAFTD_DCHECK)
endif()
if(RAFTD_HARDEN)
    raftd_compile(-fstack-clash-protection)
    if(CMAKE_SYSTEM_PROCESSOR MATCHES "aarch64|arm64")
        raftd_compile(-mbranch-protection=standard)
    elseif(CMAKE_SYSTEM_PROCESSOR MATCHES "x86_64|AMD64")
        raftd_compile(-fcf-protection)
    endif()
    raftd_define(_FORTIFY_SOURCE=2)
endif()
set(RAFTD_SLOWER 1)  # tests may take so many times as long
if(RAFTD_COVERAGE OR RAFTD_SANITIZE)
    set(RAFTD_SLOWER 6)
endif()
if(RAFTD_COVERAGE)
    # The counters lie in a mapped file (%c), so what a member did before kill -9 counts. All processes of a program
    # share that file (%m). Only the product has counters: those of tests and libraries would cost most of the time.
    set(counted base raft wal snapshot proto daemon io client gate conf view cli)
    list(TRANSFORM counted REPLACE ".+" "src:${CMAKE_SOURCE_DIR}/\\0/*\n")
    list(JOIN counted "" counted)
    file(CONFIGURE OUTPUT counted.txt CONTENT "${counted}")
    set(counting -fprofile-instr-generate=${CMAKE_BINARY_DIR}/counts/%c%m.profraw)
    raftd_compile(${counting} -fcoverage-mapping -fprofile-list=${CMAKE_BINARY_DIR}/counted.txt -fprofile-update=atomic
                  "SHELL:-mllvm -runtime-counter-relocation")
    add_link_options(${counting})
else()
    raftd_compile(-ffile-prefix-map=${CMAKE_SOURCE_DIR}/=)
endif()
if(RAFTD_FUZZ)
    raftd_compile(-fsanitize=fuzzer-no-link)  # libFuzzer looks for inputs that reach new code, also in the libraries
endif()
if(RAFTD_SANITIZE)
    raftd_compile(-fsanitize=${RAFTD_SANITIZE} -fno-sanitize-recover=all)
    add_link_options(-fsanitize=${RAFTD_SANITIZE})
    raftd_compile(-DRAFTD_SANITIZED)
    # This check opens a pipe to look at an object. In a process without free descriptors it calls every object bad.
    raftd_compile(-fno-sanitize=vptr)
    if(RAFTD_SANITIZE MATCHES thread)
        # The thread sanitizer doesn't see fences, and GCC warns of each one; Asio can do without them.
        raftd_define(BOOST_ASIO_DISABLE_FENCED_BLOCK)
        raftd_compile(-Wno-tsan)
        # With this macro, protobuf's headers give classes another layout than they have in Debian's library.
        raftd_compile(-U__SANITIZE_THREAD__ -D_GLIBCXX_TSAN=1)
    endif()
    if(CMAKE_CXX_COMPILER_ID STREQUAL GNU)
        raftd_compile(-Wno-maybe-uninitialized)  # GCC 12 raises it inside <regex> once that is instrumented
    endif()
    # Instrumenting the large headers of Asio and CLI11 with optimization takes half a minute a file.
    file(GLOB heavy CONFIGURE_DEPENDS lib/io/asio/*.cpp client/asio_runner.cpp cli/framework/flags.cpp)
    set_source_files_properties(${heavy} PROPERTIES COMPILE_OPTIONS -O0 SKIP_PRECOMPILE_HEADERS ON)
endif()
