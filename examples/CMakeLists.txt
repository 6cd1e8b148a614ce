# Small programs on the installed libraries; this file builds them outside the tree:
#     cmake -S examples -B /tmp/examples -DCMAKE_PREFIX_PATH=WHERE_INSTALLED && cmake --build /tmp/examples
cmake_minimum_required(VERSION 3.25)
project(raftd_examples LANGUAGES CXX)
find_package(raftd REQUIRED)

add_executable(append append.cpp)
target_link_libraries(append PRIVATE raftd::client)
add_executable(tail tail.cpp)
target_link_libraries(tail PRIVATE raftd::client_shared)  # needs libraftd.so where it runs
add_executable(elect elect.cpp)
target_link_libraries(elect PRIVATE raftd::raft)
add_executable(election election.cpp)
target_link_libraries(election PRIVATE raftd::raft)

# A replicated key-value server, and its client: kv/README.md.
find_package(CLI11 CONFIG REQUIRED)
find_package(nlohmann_json REQUIRED)
find_package(tomlplusplus CONFIG REQUIRED)
add_executable(kvd kv/kvd_main.cpp kv/server.cpp kv/connection.cpp kv/replica.cpp kv/checkpoint.cpp kv/store.cpp
                   kv/command.cpp kv/cluster_file.cpp kv/caller.cpp)
target_link_libraries(kvd PRIVATE raftd::client CLI11::CLI11 nlohmann_json::nlohmann_json
                                  tomlplusplus::tomlplusplus)
add_executable(kv kv/kv_main.cpp kv/client.cpp)
target_link_libraries(kv PRIVATE CLI11::CLI11 nlohmann_json::nlohmann_json)
foreach(program kvd kv)
    target_compile_features(${program} PRIVATE cxx_std_20)
    target_include_directories(${program} PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
    target_compile_options(${program} PRIVATE -Wall -Wextra -Wpedantic -Wshadow -Wconversion)
endforeach()
