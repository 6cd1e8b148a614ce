# Installs raftd into a private prefix, and builds and runs applications against that prefix.
set(prefix ${PROJECT_BINARY_DIR}/installed)
set(python ${Python3_EXECUTABLE} -B)
set(here ${CMAKE_CURRENT_SOURCE_DIR})
set(installed_programs raftd raftctl raftgate raftsim raftd_archive raftd_shared)

raftd_add_test(install.api ci
    COMMAND ${python} ${here}/api_test.py ${CMAKE_CXX_COMPILER} ${PROJECT_SOURCE_DIR})

# Installing does not remove the headers that an earlier version installed.
raftd_add_test(install.tree fast PROGRAMS ${installed_programs}
    COMMAND sh -c "rm -rf '${prefix}/include' && exec \"$@\"" sh
            ${CMAKE_COMMAND} --install ${PROJECT_BINARY_DIR} --prefix ${prefix}
    PROPERTIES FIXTURES_SETUP installed)

raftd_add_test(install.symbols fast
    COMMAND ${python} ${here}/symbols_test.py ${prefix} PROPERTIES FIXTURES_REQUIRED installed)

# An application that links instrumented libraries needs the matching runtime library.
set(instrumentation "")
if(RAFTD_SANITIZE)
    set(instrumentation -fsanitize=${RAFTD_SANITIZE} -fno-sanitize-recover=all)
elseif(RAFTD_COVERAGE)
    set(instrumentation ${RAFTD_COVERAGE_FLAG})
endif()
raftd_add_test(install.client fast
    COMMAND ${python} -m tests.install.client_test ${prefix} ${CMAKE_CXX_COMPILER} ${instrumentation}
    PROPERTIES FIXTURES_REQUIRED installed)
# This test compiles checkpoint_calls.cpp and the replica in the C++ guide against the installed library.
raftd_add_test(install.checkpoint ci
    COMMAND ${python} -m tests.install.checkpoint_test ${prefix} ${CMAKE_CXX_COMPILER} ${instrumentation}
    PROPERTIES FIXTURES_REQUIRED installed)
set_tests_properties(install.client install.checkpoint PROPERTIES
    ENVIRONMENT "PYTHONPATH=${PROJECT_SOURCE_DIR};RAFTD_BUILD=${PROJECT_BINARY_DIR}")

list(JOIN instrumentation " " instrumentation)
raftd_add_test(install.examples long START_EARLY
    COMMAND ${CMAKE_CTEST_COMMAND} --build-and-test ${PROJECT_SOURCE_DIR}/examples ${PROJECT_BINARY_DIR}/examples
        --build-generator Ninja --build-noclean --build-options -DCMAKE_PREFIX_PATH=${prefix}
        -DCMAKE_BUILD_TYPE=Debug -DCMAKE_CXX_COMPILER=${CMAKE_CXX_COMPILER} "-DCMAKE_CXX_FLAGS=${instrumentation}"
        "-DCMAKE_CXX_COMPILER_LAUNCHER=${CMAKE_CXX_COMPILER_LAUNCHER}"
        --test-command ${PROJECT_BINARY_DIR}/examples/elect
    PROPERTIES FIXTURES_REQUIRED installed FIXTURES_SETUP examples)

raftd_add_test(install.application long
    COMMAND ${python} ${here}/application_test.py ${prefix} ${CMAKE_CXX_COMPILER} ${PROJECT_SOURCE_DIR}
    PROPERTIES FIXTURES_REQUIRED installed)

raftd_add_test(install.election long
    COMMAND ${python} ${here}/election_test.py ${PROJECT_BINARY_DIR}/examples/election
    PROPERTIES FIXTURES_REQUIRED examples)

# These tests install each client from a git URL, which has the last commit, and use it with a cluster.
raftd_add_test(install.pip ci PROGRAMS raftd raftctl raftgate NEEDS pip
    COMMAND ${python} -m tests.install.pip_test ${RAFTD_VERSION})
raftd_add_test(install.npm ci PROGRAMS raftd raftctl raftgate NEEDS linters node
    COMMAND ${python} -m tests.install.npm_test ${RAFTD_VERSION})
raftd_add_test(install.subproject long PROGRAMS raftd raftctl NEEDS git
    COMMAND ${python} -m tests.install.subproject_test ${CMAKE_COMMAND} ${CMAKE_CXX_COMPILER})
set_tests_properties(install.pip install.npm install.subproject PROPERTIES
    ENVIRONMENT "PYTHONPATH=${PROJECT_SOURCE_DIR};RAFTD_BUILD=${PROJECT_BINARY_DIR}")

raftd_add_test(install.newest long START_EARLY NEEDS clients newest
    COMMAND ${python} ${here}/newest_test.py ${PROJECT_BINARY_DIR}/newest)

# These tests run scripts/package on the current preset.
string(REPLACE ${PROJECT_SOURCE_DIR}/build- "" preset ${PROJECT_BINARY_DIR})
foreach(name package machines)
    raftd_add_test(install.${name} long START_EARLY
        PROGRAMS ${installed_programs} portable_raftd portable_raftctl portable_raftgate
        NEEDS clients debian network s3 systemd
        COMMAND ${python} -m tests.install.${name}_test ${PROJECT_SOURCE_DIR} ${preset}
        PROPERTIES RESOURCE_LOCK package_directory ENVIRONMENT PYTHONPATH=${PROJECT_SOURCE_DIR})
endforeach()

raftd_add_test(install.containers long START_EARLY
    PROGRAMS ${installed_programs} NEEDS clients containers git network prometheus s3 systemd
    COMMAND ${python} -m tests.install.containers_test ${PROJECT_BINARY_DIR}
    PROPERTIES ENVIRONMENT PYTHONPATH=${PROJECT_SOURCE_DIR})
