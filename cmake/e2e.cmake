# tests/e2e/*_test.py: clusters of real processes on loopback. Each has the machine for itself.
if(NOT TARGET raftd OR NOT TARGET raftctl)
    return()
endif()
math(EXPR timeout "300 * ${RAFTD_SLOWER}")
file(GLOB scripts CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/tests/e2e/*_test.py)
foreach(script ${scripts})
    get_filename_component(name ${script} NAME_WE)
    string(REGEX REPLACE "_test$" "" name ${name})
    add_test(NAME e2e.${name} COMMAND ${Python3_EXECUTABLE} ${script})
    set_tests_properties(e2e.${name} PROPERTIES LABELS e2e RUN_SERIAL ON TIMEOUT ${timeout}
        ENVIRONMENT "RAFTD_BUILD=${CMAKE_BINARY_DIR};PYTHONDONTWRITEBYTECODE=1")
endforeach()
# These measure a member's memory, of which the address sanitizer would hold 256 MiB back.
set_tests_properties(e2e.bounded e2e.hung_disk e2e.limits PROPERTIES
    ENVIRONMENT_MODIFICATION "ASAN_OPTIONS=string_append::quarantine_size_mb=8")
