# Package file for find_package(raftd). It defines raftd::client (static), raftd::client_shared, and raftd::raft (the
# consensus algorithm without I/O).
include(CMakeFindDependencyMacro)
find_dependency(Threads)
find_dependency(Boost 1.81 CONFIG)
find_dependency(OpenSSL)
find_dependency(PkgConfig)
pkg_check_modules(RAFTD_PROTOBUF REQUIRED IMPORTED_TARGET protobuf)
pkg_check_modules(XXHASH REQUIRED IMPORTED_TARGET libxxhash)
include(${CMAKE_CURRENT_LIST_DIR}/raftdTargets.cmake)
