# Functions that define libraries and programs. Unity builds and precompiled headers keep the build fast. The clang
# preset disables both, and therefore detects missing includes.
option(RAFTD_UNITY "Compile several source files of a target as one translation unit" ON)
option(RAFTD_UNITY_SKIP_CHANGED "Compile the files that scripts/build lists in BUILD_DIR/apart separately" OFF)
# Larger batches make a full build faster and an incremental build slower.
set(RAFTD_UNITY_FILES 36 CACHE STRING "Maximum number of product source files in one unity batch")
set(RAFTD_UNITY_TESTS 15 CACHE STRING "Maximum number of test source files in one unity batch")

# Files with uncommitted changes are taken out of their batches, so that recompiling one takes only a few seconds.
set(RAFTD_CHANGED_SOURCES "")
if(RAFTD_UNITY_SKIP_CHANGED)
    if(NOT EXISTS ${PROJECT_BINARY_DIR}/apart)
        file(TOUCH ${PROJECT_BINARY_DIR}/apart)
    endif()
    set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${PROJECT_BINARY_DIR}/apart)
    file(STRINGS ${PROJECT_BINARY_DIR}/apart RAFTD_CHANGED_SOURCES)
    list(TRANSFORM RAFTD_CHANGED_SOURCES PREPEND ${PROJECT_SOURCE_DIR}/)
endif()

# Splits the sources of `target` into unity batches of similar size, with at most `batch_size` files each. Names at
# file scope must therefore be unique within a target, which the lint rule `names` checks.
function(raftd_unity_build target batch_size)
    get_target_property(sources ${target} SOURCES)
    list(LENGTH sources count)
    math(EXPR batches "(${count} + ${batch_size} - 1) / ${batch_size}")
    set(index 0)
    foreach(source ${sources})
        math(EXPR batch "${index} * ${batches} / ${count}")
        math(EXPR index "${index} + 1")
        set_source_files_properties(${source} PROPERTIES UNITY_GROUP ${batch})
        cmake_path(ABSOLUTE_PATH source NORMALIZE)
        if(source IN_LIST RAFTD_CHANGED_SOURCES)
            set_source_files_properties(${source} PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
        endif()
    endforeach()
    set_target_properties(${target} PROPERTIES UNITY_BUILD ${RAFTD_UNITY} UNITY_BUILD_MODE GROUP)
endfunction()

# raftd_add_pch(<name> [HEADERS <header>...] [LINK <library>...])
#
# Defines a target that precompiles the common standard headers and HEADERS, for other targets to reuse.
function(raftd_add_pch name)
    cmake_parse_arguments(ARG "" "" "HEADERS;LINK" ${ARGN})
    file(CONFIGURE OUTPUT ${RAFTD_GENERATED_DIR}/${name}.cpp CONTENT "")
    add_library(${name} OBJECT EXCLUDE_FROM_ALL ${RAFTD_GENERATED_DIR}/${name}.cpp)
    target_link_libraries(${name} PRIVATE raftd_flags ${ARG_LINK})
    target_precompile_headers(${name} PRIVATE
        <algorithm> <array> <cerrno> <cstdint> <cstdio> <cstdlib> <cstring> <deque> <functional> <map> <memory>
        <optional> <set> <span> <string> <string_view> <unordered_map> <utility> <variant> <vector> ${ARG_HEADERS})
    if(RAFTD_CCACHE_LAUNCHER)
        # Delete the old precompiled header first, because GCC would otherwise read it while ccache builds the new one.
        # CCACHE_DEPEND makes ccache hash the headers instead of the preprocessor output. Without it, editing a comment
        # would return a cached result in which `#pragma once` does not recognize the edited header.
        file(RELATIVE_PATH gch ${CMAKE_BINARY_DIR}
             ${CMAKE_CURRENT_BINARY_DIR}/CMakeFiles/${name}.dir/cmake_pch.hxx.gch)
        set(script "[ \"\${*#*${gch}}\" = \"$*\" ] || rm -f ${gch} && CCACHE_DEPEND=1 exec \"$@\"")
        set_target_properties(${name} PROPERTIES CXX_COMPILER_LAUNCHER "sh;-c;${script};sh;${RAFTD_CCACHE_LAUNCHER}")
    endif()
endfunction()

# The installed libraries use raftd_std_pch, because they must not depend on fmt. A target that uses one of the other
# precompiled headers must link fmt::fmt. No precompiled header includes a header from daemon/, because each change
# there would rebuild the gateway and all tests.
set(RAFTD_PROTO_PCH_HEADERS <base/format.h> <proto/control.pb.h>)
raftd_add_pch(raftd_std_pch)
raftd_add_pch(raftd_fmt_pch HEADERS <base/format.h> LINK fmt::fmt)
raftd_add_pch(raftd_proto_pch HEADERS ${RAFTD_PROTO_PCH_HEADERS} LINK fmt::fmt raftd_pb)

# raftd_add_library(<name> [EXCLUDE_FROM_ALL] [PCH <target>] SOURCES <file>... [LINK <library>...])
#
# Defines a static library with a unity build.
function(raftd_add_library name)
    cmake_parse_arguments(ARG "EXCLUDE_FROM_ALL" "PCH" "SOURCES;LINK" ${ARGN})
    add_library(${name} STATIC ${ARG_SOURCES})
    set_target_properties(${name} PROPERTIES EXCLUDE_FROM_ALL ${ARG_EXCLUDE_FROM_ALL})
    target_link_libraries(${name} PUBLIC raftd_flags ${ARG_LINK})
    raftd_unity_build(${name} ${RAFTD_UNITY_FILES})
    if(ARG_PCH)
        target_precompile_headers(${name} REUSE_FROM ${ARG_PCH})
    endif()
endfunction()

# raftd_add_program(<name> LINK <library>...)
#
# Defines a program from the main.cpp of the current directory. main.cpp may use RAFTD_VERSION.
function(raftd_add_program name)
    cmake_parse_arguments(ARG "" "" "LINK" ${ARGN})
    add_executable(${name} main.cpp)
    target_link_libraries(${name} PRIVATE ${ARG_LINK})
    target_compile_options(${name} PRIVATE ${RAFTD_COLD_OPTIONS})
    target_compile_definitions(${name} PRIVATE RAFTD_VERSION="${RAFTD_VERSION}")
endfunction()
