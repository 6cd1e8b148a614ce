# An LD_PRELOAD library that traces file system calls and injects faults. It is built without sanitizers, so that any
# program can load it.
add_library(raftd_disk_shim MODULE shim.cpp)
set_target_properties(raftd_disk_shim PROPERTIES LINK_OPTIONS "")

# Compares the real disk implementation with the simulated one, and injects a fault at each system call.
raftd_add_test_program(test_disk_calls
    SOURCES
        calls_test.cpp
        child.cpp
        faults_test.cpp
        main.cpp
        script.cpp
    LINK raftd_snapshot raftd_wal raftd_asio raftd_sim_world)
target_compile_definitions(test_disk_calls PRIVATE RAFTD_DISK_SHIM="$<TARGET_FILE:raftd_disk_shim>")
add_dependencies(test_disk_calls raftd_disk_shim)

raftd_add_test(disk.calls ci PROGRAMS test_disk_calls COMMAND $<TARGET_FILE:test_disk_calls> --gtest_brief=1)
