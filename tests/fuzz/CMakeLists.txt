# Every decoder of untrusted input has a fuzz target, NAME_fuzz.cpp. With RAFTD_FUZZ, each target becomes a libFuzzer
# program for scripts/fuzz. Otherwise, the single program fuzz_replay replays each corpus with every byte corrupted.
set(replay_includes "")
set(replay_names "")

# Defines the fuzz target `name`, which links the libraries that follow `name`.
function(raftd_add_fuzz_test name)
    set(source ${CMAKE_CURRENT_SOURCE_DIR}/${name}_fuzz.cpp)
    if(RAFTD_FUZZ)
        add_executable(fuzz_${name} ${source})
        target_link_libraries(fuzz_${name} PRIVATE ${ARGN} fmt::fmt)
        target_compile_options(fuzz_${name} PRIVATE -fsanitize=fuzzer)
        target_link_options(fuzz_${name} PRIVATE -fsanitize=fuzzer)
        return()
    endif()
    string(APPEND replay_includes "#undef LLVMFuzzerTestOneInput\n#define LLVMFuzzerTestOneInput fuzz_${name}\n"
                                  "#include \"${source}\"\n")
    string(APPEND replay_names " X(${name})")
    set(labels unit)
    if(name STREQUAL "save")
        list(APPEND labels long)
    endif()
    raftd_add_cpu_test(fuzz.${name} "${labels}" fuzz_replay ${name} ${CMAKE_CURRENT_SOURCE_DIR}/corpus/${name})
    set(replay_includes "${replay_includes}" PARENT_SCOPE)
    set(replay_names "${replay_names}" PARENT_SCOPE)
endfunction()

# A fuzz build compiles only the decoders of the daemon and of the HTTP server, which keeps the long tier short.
if(RAFTD_FUZZ)
    get_target_property(sources raftd_daemon SOURCES)
    list(FILTER sources INCLUDE REGEX "^state/|^peers/peer_codec")
    list(TRANSFORM sources PREPEND ${PROJECT_SOURCE_DIR}/daemon/)
    raftd_add_library(raftd_decoders EXCLUDE_FROM_ALL PCH raftd_fmt_pch
        SOURCES ${sources}
        LINK raftd_snapshot raftd_proto raftd_io fmt::fmt)
    add_library(raftd_http_parser STATIC EXCLUDE_FROM_ALL ${PROJECT_SOURCE_DIR}/lib/io/asio/http_parser.cpp)
    target_link_libraries(raftd_http_parser PUBLIC raftd_io Boost::headers)
    target_compile_options(raftd_http_parser PRIVATE -O0)  # Optimizing instrumented Beast code is slow.
endif()

raftd_add_fuzz_test(frame raftd_proto)
raftd_add_fuzz_test(entries raftd_base)
raftd_add_fuzz_test(settings raftd_conf)
raftd_add_fuzz_test(peer raftd_decoders)
raftd_add_fuzz_test(state raftd_decoders)
raftd_add_fuzz_test(wal raftd_wal)
raftd_add_fuzz_test(archive raftd_snapshot)
raftd_add_fuzz_test(snapshot raftd_snapshot)
raftd_add_fuzz_test(save raftd_snapshot)
raftd_add_fuzz_test(restore raftd_snapshot)
raftd_add_fuzz_test(http raftd_gateway raftd_http_parser)

if(NOT RAFTD_FUZZ)
    file(GENERATE OUTPUT ${RAFTD_GENERATED_DIR}/fuzz_targets.inc
         CONTENT "${replay_includes}#define FUZZ_TARGETS(X)${replay_names}\n")
    add_executable(fuzz_replay replay_main.cpp)
    target_link_libraries(fuzz_replay PRIVATE raftd_daemon raftd_conf raftd_gateway raftd_asio)
    target_precompile_headers(fuzz_replay REUSE_FROM raftd_daemon_pch)
    target_compile_options(fuzz_replay PRIVATE -fPIC)  # The flags must match those of the precompiled header.
endif()
