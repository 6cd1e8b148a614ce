# What makes the build quick: precompiled headers, shared by all targets of a kind. GCC refuses one that was made with
# other flags, so libraries (-fPIC), test programs (-fPIE) and lib/io/asio (its own definitions) have one each. The preset
# clang builds without them, and so sees a file that doesn't include what it uses.
set(raftd_std_headers
    <algorithm> <array> <cerrno> <cstdint> <cstdio> <cstdlib> <cstring> <deque> <functional> <map> <memory> <optional>
    <set> <span> <string> <string_view> <unordered_map> <utility> <variant> <vector>)

# A target that exists for its precompiled header alone: raftd_headers(NAME [LINK LIBRARY...] HEADERS HEADER...)
function(raftd_headers name)
    cmake_parse_arguments(ARG "" "" "LINK;HEADERS" ${ARGN})
    set(empty ${CMAKE_BINARY_DIR}/generated/${name}.cpp)
    if(NOT EXISTS ${empty})
        file(WRITE ${empty} "")
    endif()
    add_library(${name} OBJECT EXCLUDE_FROM_ALL ${empty})
    target_link_libraries(${name} PRIVATE raftd_flags ${ARG_LINK})
    target_precompile_headers(${name} PRIVATE ${raftd_std_headers} ${ARG_HEADERS})
    # ccache writes the new one beside the old one, and GCC would take the old one for what it is to compile.
    # And it must not go by the preprocessor's output here (CCACHE_DEPEND): after a change of a comment it would give
    # the old one, in which `#pragma once` doesn't know the changed file.
    if(CCACHE)
        set(gch CMakeFiles/${name}.dir/cmake_pch.hxx.gch)
        set(remove_old "[ \"\${*#*${gch}}\" = \"$*\" ] || rm -f ${gch} && CCACHE_DEPEND=1 exec \"$@\"")
        set_target_properties(${name} PROPERTIES CXX_COMPILER_LAUNCHER "sh;-c;${remove_old};sh;${launcher}")
    endif()
endfunction()
# Most of what a file of the daemon and of its tests includes: half a second a file.
set(raftd_daemon_headers <proto/control.pb.h> <daemon/context.h>)
raftd_headers(raftd_std_pch)
raftd_headers(raftd_daemon_pch LINK raftd_pb HEADERS ${raftd_daemon_headers})

# Test programs are compiled as such, not as parts of libraries. And they aren't optimised, which takes a third of the
# time, except the busy ones, which spend a long run in their own code.
if(RAFTD_TESTS)
    foreach(kind test busy_test)
        raftd_headers(raftd_${kind}_pch LINK raftd_pb GTest::gtest HEADERS <gtest/gtest.h> ${raftd_daemon_headers})
        set_target_properties(raftd_${kind}_pch PROPERTIES POSITION_INDEPENDENT_CODE OFF)
        target_compile_options(raftd_${kind}_pch PRIVATE -fPIE)
    endforeach()
endif()
set(as_test -O0)
if(RAFTD_HARDEN)
    set(as_test)
endif()
if(RAFTD_TESTS)
    target_compile_options(raftd_test_pch PRIVATE ${as_test})
endif()
# raftd_as_test(TARGET [BUSY])
function(raftd_as_test target)
    target_link_libraries(${target} PRIVATE GTest::gtest)
    if(ARGN)
        target_precompile_headers(${target} REUSE_FROM raftd_busy_test_pch)
    else()
        target_precompile_headers(${target} REUSE_FROM raftd_test_pch)
        target_compile_options(${target} PRIVATE ${as_test})
    endif()
endfunction()

# Several files of a folder are compiled as one: half of a file's cost is the templates that its neighbours use too. So
# a name at file scope means one thing in a folder (lint `names`). A file that has a second version for some program is
# compiled separately: an object is linked as a whole.
option(RAFTD_UNITY "Compile several files of a folder as one" ON)
set_source_files_properties(lib/base/features.cpp lib/io/asio/asio_impl.cpp lib/io/asio/http_parser.cpp
                            PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

# The more files at a time, the less a full build costs, and the more a rebuild after one change. So the files that are
# being worked on are left out, and take 2 to 4 s each time: scripts/build lists them.
set(RAFTD_UNITY_FILES 36 CACHE STRING "How many files of the programs are compiled as one")
set(RAFTD_UNITY_TESTS 15 CACHE STRING "How many files of tests, which are longer")
set(apart ${CMAKE_BINARY_DIR}/apart)
if(NOT EXISTS ${apart})
    file(TOUCH ${apart})
endif()
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${apart})
file(STRINGS ${apart} RAFTD_APART)
set_source_files_properties(${RAFTD_APART} PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

# raftd_together(TARGET [FILES]): in groups of about the same size, of that many files at most.
function(raftd_together target)
    set(files ${ARGN})
    if(NOT files)
        set(files ${RAFTD_UNITY_FILES})
    endif()
    get_target_property(sources ${target} SOURCES)
    list(FILTER sources EXCLUDE REGEX "TARGET_OBJECTS")
    set(free)
    foreach(source ${sources})
        get_source_file_property(group ${source} UNITY_GROUP)
        if(NOT group)
            list(APPEND free ${source})
        endif()
    endforeach()
    list(LENGTH free count)
    math(EXPR groups "(${count} + ${files} - 1) / ${files}")
    set(at 0)
    foreach(source ${free})
        math(EXPR group "${at} * ${groups} / ${count}")
        set_source_files_properties(${source} PROPERTIES UNITY_GROUP ${group})
        math(EXPR at "${at} + 1")
    endforeach()
    set_target_properties(${target} PROPERTIES UNITY_BUILD ${RAFTD_UNITY} UNITY_BUILD_MODE GROUP)
endfunction()

# Only in development builds: code that takes longer to optimise than its tests gain by it.
set(plain)
if(RAFTD_DCHECK AND NOT RAFTD_HARDEN AND NOT RAFTD_SANITIZE AND NOT RAFTD_FUZZ)
    set(plain -O0)
endif()

# The option parser is expensive to optimise and runs once, the JSON parser runs a little more often. Checked builds
# with _FORTIFY_SOURCE need -O1.
set(once -O0)
set(seldom -O1)
if(RAFTD_HARDEN)
    set(once -O1)
elseif(RAFTD_FUZZ)  # a fuzzer runs them all the time; the preset asan has the check that is left out here
    set(once -O1 -fno-sanitize=undefined)
    set(seldom ${once})
endif()
