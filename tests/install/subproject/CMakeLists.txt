# An application that embeds raftd's source tree. FetchContent calls add_subdirectory(), so this covers both methods.
cmake_minimum_required(VERSION 3.25)
project(application LANGUAGES CXX)

include(FetchContent)
FetchContent_Declare(raftd GIT_REPOSITORY ${URL} GIT_TAG ${REVISION})
FetchContent_MakeAvailable(raftd)

foreach(target test_raft raftd_archive)
    if(TARGET ${target})
        message(FATAL_ERROR "raftd defined the target ${target}, which belongs only in a top-level build")
    endif()
endforeach()
if(NOT TARGET raftd::raft)
    message(FATAL_ERROR "raftd did not define the target raftd::raft")
endif()

add_executable(append ${raftd_SOURCE_DIR}/examples/append.cpp)
target_link_libraries(append PRIVATE raftd::client)
