# Static checks of the source tree. `lint.py --list` prints the rules and their reasons.
set(lint ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_SOURCE_DIR}/lint.py)
raftd_add_test(lint.tree core COMMAND ${lint} --root ${PROJECT_SOURCE_DIR})
raftd_add_test(lint.self_test core COMMAND ${lint} --self-test)
raftd_add_test(lint.mutants core COMMAND ${PROJECT_SOURCE_DIR}/scripts/mutants --list)
# This test is not in the fast tier, because clang-format is a large download.
raftd_add_test(lint.format ci NEEDS format COMMAND ${PROJECT_SOURCE_DIR}/scripts/fmt --check)

# Instrumented code calls into its runtime library, which this check would report as impure.
if(NOT RAFTD_SANITIZE AND NOT RAFTD_COVERAGE)
    raftd_add_test(lint.purity core PROGRAMS raftd_raft COMMAND ${lint} --purity $<TARGET_FILE:raftd_raft>)
endif()
