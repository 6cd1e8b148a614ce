# Registers tests/e2e/NAME_test.py, which runs clusters of real processes on loopback, as the test e2e.NAME. If a
# program marks cases with @long_tier, those cases become the separate test e2e.NAME.long.

# All cases of these programs belong to the long tier.
set(long_programs bounded catch_up chaos churn disk_fault full_disk kv net page picture power proxy running)

function(raftd_e2e_test name script labels)
    add_test(NAME e2e.${name} COMMAND ${Python3_EXECUTABLE} -B ${script})
    set_tests_properties(e2e.${name} PROPERTIES LABELS "${labels}"
        ENVIRONMENT "RAFTD_BUILD=${CMAKE_BINARY_DIR};${ARGN}")
    # These programs run commands from the documentation, which use raftctl's default ports.
    if(name MATCHES "^(running|transcript)")
        set_tests_properties(e2e.${name} PROPERTIES RESOURCE_LOCK default_ports)
    endif()
    # These programs measure a member's memory, and the address sanitizer would retain 256 MiB of freed memory.
    if(name MATCHES "^(bounded|gate_limits|hung_disk|limits)")
        set_tests_properties(e2e.${name} PROPERTIES
            ENVIRONMENT_MODIFICATION "ASAN_OPTIONS=string_append::quarantine_size_mb=8")
    endif()
endfunction()

file(GLOB scripts CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/tests/e2e/*_test.py)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${scripts})
foreach(script ${scripts})
    string(REGEX REPLACE ".*/(.*)_test.py" "\\1" name ${script})
    file(STRINGS ${script} long_cases REGEX "^ *@long_tier$")
    if(name IN_LIST long_programs)
        raftd_e2e_test(${name} ${script} "e2e;long")
    elseif(long_cases)
        raftd_e2e_test(${name} ${script} e2e RAFTD_TIER=fast)
        raftd_e2e_test(${name}.long ${script} "e2e;long" RAFTD_TIER=long)
    else()
        raftd_e2e_test(${name} ${script} e2e)
    endif()
endforeach()
