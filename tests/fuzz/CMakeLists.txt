# Every decoder of untrusted input has a fuzz target, NAME_fuzz.cpp. With RAFTD_FUZZ, each target becomes a libFuzzer
# program for scripts/fuzz. Otherwise, the program fuzz_replay_TIER replays each corpus with every byte corrupted.

# Defines the fuzz target `name`, which links the libraries that follow `tier`. Its corpus is replayed in that tier.
function(raftd_add_fuzz_test name tier)
    set(source ${CMAKE_CURRENT_SOURCE_DIR}/${name}_fuzz.cpp)
    if(RAFTD_FUZZ)
        add_executable(fuzz_${name} ${source})
        target_link_libraries(fuzz_${name} PRIVATE ${ARGN} fmt::fmt)
        target_compile_options(fuzz_${name} PRIVATE -fsanitize=fuzzer)
        target_link_options(fuzz_${name} PRIVATE -fsanitize=fuzzer)
        return()
    endif()
    set(program fuzz_replay_${tier})
    string(APPEND ${program}_includes "#undef LLVMFuzzerTestOneInput\n#define LLVMFuzzerTestOneInput fuzz_${name}\n"
                                      "#include \"${source}\"\n")
    raftd_add_cpu_test(fuzz.${name} ${tier} ${program} ${name} ${CMAKE_CURRENT_SOURCE_DIR}/corpus/${name})
    set(${program}_includes "${${program}_includes}" PARENT_SCOPE)
    set(${program}_names "${${program}_names} X(${name})" PARENT_SCOPE)
endfunction()

# A fuzz build compiles only the decoders of the daemon and of the HTTP server, which keeps the long tier short.
if(RAFTD_FUZZ)
    get_target_property(sources raftd_daemon SOURCES)
    list(FILTER sources INCLUDE REGEX "^state/|^peers/peer_codec")
    list(TRANSFORM sources PREPEND ${PROJECT_SOURCE_DIR}/daemon/)
    raftd_add_library(raftd_decoders EXCLUDE_FROM_ALL PCH raftd_fmt_pch
        SOURCES ${sources}
        LINK raftd_snapshot raftd_proto raftd_io fmt::fmt)
    raftd_add_library(raftd_bucket_layout EXCLUDE_FROM_ALL PCH raftd_fmt_pch
        SOURCES ${PROJECT_SOURCE_DIR}/backup/aws_ini.cpp ${PROJECT_SOURCE_DIR}/backup/bucket_layout.cpp
        LINK raftd_backup_format PkgConfig::ZSTD fmt::fmt)
    add_library(raftd_http_parser STATIC EXCLUDE_FROM_ALL ${PROJECT_SOURCE_DIR}/lib/io/asio/http_parser.cpp)
    target_link_libraries(raftd_http_parser PUBLIC raftd_io Boost::headers)
    target_compile_options(raftd_http_parser PRIVATE -O0)  # Optimizing instrumented Beast code is slow.
endif()

raftd_add_fuzz_test(frame core raftd_proto)
raftd_add_fuzz_test(entries core raftd_base)
raftd_add_fuzz_test(settings ci raftd_conf)
raftd_add_fuzz_test(peer ci raftd_decoders)
raftd_add_fuzz_test(state core raftd_decoders)
raftd_add_fuzz_test(wal core raftd_wal raftd_sim_world)
raftd_add_fuzz_test(archive core raftd_snapshot raftd_sim_world)
raftd_add_fuzz_test(snapshot core raftd_snapshot raftd_sim_world)
raftd_add_fuzz_test(keys ci raftd_snapshot raftd_sim_world)
raftd_add_fuzz_test(save ci raftd_backup_format raftd_sim_world)
raftd_add_fuzz_test(restore core raftd_backup_format raftd_sim_world)
raftd_add_fuzz_test(bucket ci raftd_bucket_layout)
raftd_add_fuzz_test(http ci raftd_gateway raftd_http_parser)
raftd_add_fuzz_test(append_list ci raftd_gateway)
raftd_add_fuzz_test(kafka ci raftd_gateway)

if(NOT RAFTD_FUZZ)
    foreach(program fuzz_replay_core fuzz_replay_ci)
        file(GENERATE OUTPUT ${RAFTD_GENERATED_DIR}/${program}/fuzz_targets.inc
             CONTENT "${${program}_includes}#define FUZZ_TARGETS(X)${${program}_names}\n")
        add_executable(${program} replay_main.cpp)
        target_include_directories(${program} BEFORE PRIVATE ${RAFTD_GENERATED_DIR}/${program})
        target_link_libraries(${program} PRIVATE raftd_backup_format raftd_wal raftd_sim_world)
        target_precompile_headers(${program} REUSE_FROM raftd_proto_pch)
        target_compile_options(${program} PRIVATE -fPIC)  # The flags must match those of the precompiled header.
    endforeach()
    target_link_libraries(fuzz_replay_ci PRIVATE raftd_daemon raftd_gateway raftd_backup raftd_asio)
endif()
