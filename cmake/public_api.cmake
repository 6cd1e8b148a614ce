# Defines raftd::client and raftd::raft for projects that use add_subdirectory() or FetchContent. These targets have
# the same names and headers as the targets of the installed package, and do not pass on raftd's compiler flags.

# Applications include <raftd/client/client.h> and may have a "base/types.h" of their own, so they use copies of the
# public headers in which every include has the prefix raftd/.
set(RAFTD_PUBLIC_INCLUDE_DIR ${PROJECT_BINARY_DIR}/include)
file(MAKE_DIRECTORY ${RAFTD_PUBLIC_INCLUDE_DIR})
get_property(headers GLOBAL PROPERTY RAFTD_PUBLIC_HEADERS)
list(TRANSFORM headers REPLACE "^.*/([^/]+/[^/]+)$" "${RAFTD_PUBLIC_INCLUDE_DIR}/raftd/\\1" OUTPUT_VARIABLE copies)
set(script ${CMAKE_CURRENT_LIST_DIR}/copy_public_headers.cmake)
set(stamp ${PROJECT_BINARY_DIR}/public_headers.stamp)
add_custom_command(OUTPUT ${stamp} BYPRODUCTS ${copies} DEPENDS ${script} ${headers} raftd_pb VERBATIM
    COMMENT "Copying the public headers"
    COMMAND ${CMAKE_COMMAND} "-DHEADERS=${headers}" -DDESTINATION=${RAFTD_PUBLIC_INCLUDE_DIR}/raftd -P ${script}
    COMMAND ${CMAKE_COMMAND} -E touch ${stamp})
add_custom_target(raftd_public_headers DEPENDS ${stamp})

# Defines raftd::<name>, which provides the public headers and links the libraries that follow `name`.
function(raftd_add_public_library name)
    add_library(raftd_public_${name} INTERFACE)
    add_library(raftd::${name} ALIAS raftd_public_${name})
    add_dependencies(raftd_public_${name} raftd_public_headers)
    target_compile_features(raftd_public_${name} INTERFACE cxx_std_20)
    target_include_directories(raftd_public_${name} SYSTEM INTERFACE ${RAFTD_PUBLIC_INCLUDE_DIR})
    target_link_libraries(raftd_public_${name} INTERFACE Boost::headers ${ARGN})
endfunction()

raftd_add_public_library(client $<LINK_ONLY:raftd_client_asio> protobuf::libprotobuf)
raftd_add_public_library(raft $<LINK_ONLY:raftd_raft>)
