# One static library for each folder; tests/lint/lint.py has the table of which may use which. A folder's sources are
# all *.cpp files in it and in its subfolders, except those named here. HEADERS: the target whose precompiled header it
# takes (cmake/speed.cmake).
function(raftd_layer name folder)
    cmake_parse_arguments(ARG "" "HEADERS" "LINK;EXCLUDE" ${ARGN})
    file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/${folder}/*.cpp)
    if(folder STREQUAL io)
        list(FILTER sources EXCLUDE REGEX /asio/)  # a library of its own
    endif()
    foreach(excluded ${ARG_EXCLUDE})
        list(REMOVE_ITEM sources ${CMAKE_SOURCE_DIR}/${folder}/${excluded})
    endforeach()
    if(NOT sources)
        add_library(${name} INTERFACE)
        target_link_libraries(${name} INTERFACE raftd_flags ${ARG_LINK})
        return()
    endif()
    add_library(${name} STATIC ${sources})
    raftd_together(${name})
    target_link_libraries(${name} PUBLIC raftd_flags ${ARG_LINK})
    if(ARG_HEADERS)
        target_precompile_headers(${name} REUSE_FROM ${ARG_HEADERS})
    else()
        target_precompile_headers(${name} REUSE_FROM raftd_std_pch)
    endif()
endfunction()

raftd_layer(raftd_base base LINK Boost::headers PkgConfig::XXHASH)
raftd_layer(raft raft LINK raftd_base)
raftd_layer(raftd_io io LINK raftd_base)
raftd_layer(raftd_wal wal LINK raftd_io)
# All that includes the JSON parser is compiled as one, and with other options.
set(json address_hints.cpp genesis.cpp snapshot_manifest.cpp)
raftd_layer(raftd_snapshot snapshot EXCLUDE ${json} LINK raftd_io nlohmann_json::nlohmann_json OpenSSL::Crypto)
target_link_libraries(raftd_snapshot PRIVATE leveldb::leveldb PkgConfig::ZSTD)
list(TRANSFORM json PREPEND snapshot/)
add_library(raftd_json OBJECT ${json})
raftd_together(raftd_json)
target_link_libraries(raftd_json PRIVATE raftd_io nlohmann_json::nlohmann_json OpenSSL::Crypto)
target_compile_options(raftd_json PRIVATE ${seldom})
target_sources(raftd_snapshot PRIVATE $<TARGET_OBJECTS:raftd_json>)
raftd_layer(raftd_conf conf LINK raftd_base PkgConfig::TOML OpenSSL::Crypto)

add_library(raftd_pb STATIC ${CMAKE_SOURCE_DIR}/lib/proto/control.proto)
target_link_libraries(raftd_pb PUBLIC protobuf::libprotobuf)
protobuf_generate(TARGET raftd_pb LANGUAGE cpp IMPORT_DIRS ${CMAKE_SOURCE_DIR}
                  PROTOC_OUT_DIR ${CMAKE_BINARY_DIR}/generated)
target_compile_options(raftd_pb PRIVATE -w ${plain})
target_include_directories(raftd_pb SYSTEM PUBLIC ${CMAKE_BINARY_DIR}/generated)
raftd_layer(raftd_proto proto LINK raftd_base raftd_pb)
raftd_layer(raftd_view view HEADERS raftd_daemon_pch LINK raftd_proto raftd_conf)

raftd_layer(raftd_daemon daemon EXCLUDE main.cpp HEADERS raftd_daemon_pch
            LINK raft raftd_wal raftd_snapshot raftd_proto raftd_conf raftd_io)
raftd_layer(raftd_client client EXCLUDE asio_runner.cpp HEADERS raftd_daemon_pch LINK raftd_proto raftd_io)
# All that includes Asio's declarations is compiled as one, and Asio itself separately.
raftd_layer(raftd_asio lib/io/asio LINK raftd_io raftd_proto Boost::headers Threads::Threads)
target_link_libraries(raftd_asio PRIVATE OpenSSL::SSL)
target_compile_definitions(raftd_asio PRIVATE BOOST_ASIO_SEPARATE_COMPILATION BOOST_ASIO_NO_DEPRECATED)
# The client library over the real network.
if(EXISTS ${CMAKE_SOURCE_DIR}/lib/io/asio/loop.h)
    add_library(raftd_client_asio STATIC ${CMAKE_SOURCE_DIR}/client/asio_runner.cpp)
    target_link_libraries(raftd_client_asio PUBLIC raftd_client raftd_asio)
else()
    add_library(raftd_client_asio ALIAS raftd_client)
endif()
raftd_layer(raftd_sim sim EXCLUDE main.cpp HEADERS raftd_daemon_pch LINK raftd_daemon raftd_client raftd_view)
execute_process(COMMAND git -C ${CMAKE_SOURCE_DIR} rev-parse --short=10 HEAD  # not as short as this clone allows
                OUTPUT_VARIABLE RAFTD_REVISION OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
set_source_files_properties(sim/revision.cpp PROPERTIES COMPILE_DEFINITIONS
                            "RAFTD_REVISION=\"${RAFTD_REVISION}\";RAFTD_VERSION=\"${PROJECT_VERSION}\""
                            SKIP_PRECOMPILE_HEADERS ON)

include(cmake/page.cmake)
raftd_layer(raftd_gate gate EXCLUDE main.cpp HEADERS raftd_daemon_pch LINK raftd_client raftd_view raftd_conf)

function(raftd_program name)
    cmake_parse_arguments(ARG "" "" "SOURCES;LINK" ${ARGN})
    foreach(source ${ARG_SOURCES})
        if(NOT EXISTS ${CMAKE_SOURCE_DIR}/${source})
            return()
        endif()
    endforeach()
    add_executable(${name} ${ARG_SOURCES})
    target_link_libraries(${name} PRIVATE ${ARG_LINK})
endfunction()
# The one file that includes the option parser is compiled separately.
set_source_files_properties(cli/framework/flags.cpp PROPERTIES COMPILE_OPTIONS "${once}" SKIP_PRECOMPILE_HEADERS ON
                            SKIP_UNITY_BUILD_INCLUSION ON)
raftd_layer(raftd_cli cli EXCLUDE main.cpp HEADERS raftd_daemon_pch
            LINK raftd_client_asio raftd_view raftd_conf raftd_snapshot raftd_wal raft raftd_asio raftd_proto
                 OpenSSL::Crypto)
target_link_libraries(raftd_cli PRIVATE CLI11::CLI11)
target_compile_definitions(raftd_cli PRIVATE RAFTD_VERSION="${PROJECT_VERSION}")
raftd_program(raftctl SOURCES cli/main.cpp LINK raftd_cli)
target_compile_options(raftctl PRIVATE ${once})
raftd_program(raftd SOURCES daemon/main.cpp LINK raftd_daemon raftd_asio)
raftd_program(raftgate SOURCES gateway/main.cpp LINK raftd_gate raftd_asio)
raftd_program(raftsim SOURCES sim/main.cpp LINK raftd_sim)

if(TARGET raftd)
    target_link_libraries(raftd PRIVATE raftd_conf)
    target_compile_definitions(raftd PRIVATE RAFTD_VERSION="${PROJECT_VERSION}")
    target_compile_definitions(raftgate PRIVATE RAFTD_VERSION="${PROJECT_VERSION}")
endif()

# The programs of a later version, with feature level 3, from the same objects except one: for tests of upgrades, never
# installed.
if(RAFTD_TESTS AND TARGET raftd AND TARGET raftctl)
    add_library(raftd_newer_features OBJECT lib/base/features.cpp)
    target_compile_definitions(raftd_newer_features PRIVATE RAFTD_FEATURE_LEVEL=3)
    target_link_libraries(raftd_newer_features PRIVATE raftd_base)
    foreach(program raftd raftctl)
        add_executable(${program}_newer $<TARGET_OBJECTS:${program}> $<TARGET_OBJECTS:raftd_newer_features>)
        target_link_libraries(${program}_newer PRIVATE $<TARGET_PROPERTY:${program},LINK_LIBRARIES>)
        set_target_properties(${program}_newer PROPERTIES OUTPUT_NAME ${program}
                              RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/newer)
    endforeach()
endif()
