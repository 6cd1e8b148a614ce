set(generated ${RAFTD_GENERATED_DIR}/proto/control.pb)
add_custom_command(OUTPUT ${generated}.cc ${generated}.h DEPENDS control.proto ${RAFTD_PROTOC_PROGRAM} VERBATIM
    COMMAND ${RAFTD_PROTOC_PROGRAM} -I ${PROJECT_SOURCE_DIR}/lib --cpp_out ${RAFTD_GENERATED_DIR}
            ${CMAKE_CURRENT_SOURCE_DIR}/control.proto)

add_library(raftd_pb STATIC ${generated}.cc)
target_link_libraries(raftd_pb PUBLIC PkgConfig::RAFTD_PROTOBUF)
target_include_directories(raftd_pb SYSTEM PUBLIC ${RAFTD_GENERATED_DIR})
target_compile_options(raftd_pb PRIVATE -w)
# In development and fuzz builds, optimizing the generated code costs more time than it saves in the tests.
if(RAFTD_FUZZ OR (RAFTD_DCHECK AND NOT RAFTD_HARDEN AND NOT RAFTD_SANITIZE))
    target_compile_options(raftd_pb PRIVATE -O0)
endif()

raftd_add_library(raftd_proto PCH raftd_std_pch
    SOURCES
        frame.cpp
        key_conditions.cpp
        requests.cpp
        serialize.cpp
    LINK raftd_base raftd_pb)
