# What `cmake --install` installs: the programs, and the libraries raftd::client and raftd::raft with their headers.
include(GNUInstallDirs)
set(libraries ${CMAKE_INSTALL_LIBDIR})
if(CMAKE_LIBRARY_ARCHITECTURE AND EXISTS /etc/debian_version)
    set(libraries lib/${CMAKE_LIBRARY_ARCHITECTURE})  # whatever the prefix is: a package is made from any build
endif()
include(CMakePackageConfigHelpers)

foreach(program raftd raftctl raftgate raftsim)
    if(TARGET ${program})
        install(TARGETS ${program} RUNTIME)
    endif()
endforeach()
install(FILES README.md LICENSE CHANGELOG.md DESTINATION ${CMAKE_INSTALL_DOCDIR})
install(DIRECTORY docs DESTINATION ${CMAKE_INSTALL_DOCDIR})

# One library for applications, static and shared. The shared one carries the whole version in its name, and in that of
# each symbol: decision 0020.
foreach(part raftd_base raft raftd_io raftd_pb raftd_proto raftd_client)
    list(APPEND objects $<TARGET_OBJECTS:${part}>)
endforeach()
# An application may use Asio itself, compiled with other macros: then one name means two things. So ours are hidden.
# GCC makes some symbols unique to the process unless it is told not to, and those can't be hidden.
foreach(part raftd_asio raftd_client_asio)
    target_compile_options(${part} PRIVATE $<$<CXX_COMPILER_ID:GNU>:-fno-gnu-unique>)
endforeach()
set(network ${CMAKE_BINARY_DIR}/network.o)
add_custom_command(OUTPUT ${network} DEPENDS raftd_asio raftd_client_asio COMMAND_EXPAND_LISTS VERBATIM
    COMMAND ${CMAKE_CXX_COMPILER} -r -nostdlib -fuse-ld=bfd -Wl,--force-group-allocation -o ${network}
            $<TARGET_OBJECTS:raftd_asio> $<TARGET_OBJECTS:raftd_client_asio>
    COMMAND ${CMAKE_OBJCOPY} --wildcard --keep-global-symbol=*5raftd* ${network})
list(APPEND objects ${network})
add_library(raftd_archive STATIC ${objects})
add_library(raftd_shared SHARED ${objects})
foreach(library raftd_archive raftd_shared)
    set_target_properties(${library} PROPERTIES OUTPUT_NAME raftd LINKER_LANGUAGE CXX SOVERSION ${PROJECT_VERSION})
    target_compile_features(${library} INTERFACE cxx_std_20)
    target_include_directories(${library} INTERFACE $<INSTALL_INTERFACE:include>)
    target_link_libraries(${library} INTERFACE Boost::headers)
endforeach()
set(symbols ${CMAKE_BINARY_DIR}/libraftd.map)
configure_file(cmake/libraftd.map.in ${symbols} @ONLY)
target_link_options(raftd_shared PRIVATE -Wl,--version-script=${symbols})
if(NOT RAFTD_SANITIZE)  # clang links a sanitizer's runtime into the program alone
    target_link_options(raftd_shared PRIVATE -Wl,-z,defs)
endif()
target_link_libraries(raftd_shared PUBLIC protobuf::libprotobuf PRIVATE OpenSSL::SSL PkgConfig::XXHASH Threads::Threads)
# The algorithm alone needs none of the libraries that the client does.
target_link_libraries(raftd_archive INTERFACE PkgConfig::XXHASH)
add_library(raftd_static_client INTERFACE)
target_link_libraries(raftd_static_client INTERFACE raftd_archive protobuf::libprotobuf OpenSSL::SSL Threads::Threads)
set_target_properties(raftd_archive PROPERTIES EXPORT_NAME raft)
set_target_properties(raftd_static_client PROPERTIES EXPORT_NAME client)
set_target_properties(raftd_shared PROPERTIES EXPORT_NAME client_shared)
install(TARGETS raftd_archive raftd_static_client raftd_shared EXPORT raftdTargets
        ARCHIVE DESTINATION ${libraries} LIBRARY DESTINATION ${libraries})

set(package ${libraries}/cmake/raftd)
install(CODE "set(SOURCE \"${CMAKE_SOURCE_DIR}\")\nset(GENERATED \"${CMAKE_BINARY_DIR}/generated\")")
install(SCRIPT cmake/install_headers.cmake)
install(EXPORT raftdTargets NAMESPACE raftd:: DESTINATION ${package})
write_basic_package_version_file(raftdConfigVersion.cmake COMPATIBILITY SameMinorVersion)
install(FILES cmake/raftdConfig.cmake ${CMAKE_BINARY_DIR}/raftdConfigVersion.cmake DESTINATION ${package})
string(REGEX REPLACE "[^/]+" ".." up ${libraries}/pkgconfig)
foreach(name raftd raftd-shared)
    if(name STREQUAL raftd)
        set(link "-l:libraftd.a -pthread")
        set(needed "protobuf openssl libxxhash")
    else()
        set(link -lraftd)
        set(needed protobuf)
    endif()
    configure_file(cmake/raftd.pc.in ${name}.pc @ONLY)
    install(FILES ${CMAKE_BINARY_DIR}/${name}.pc DESTINATION ${libraries}/pkgconfig)
endforeach()
install(DIRECTORY examples DESTINATION ${CMAKE_INSTALL_DOCDIR})

# Installed into a folder of its own, then the examples are built against that and nothing else.
if(RAFTD_TESTS)
    set(instrumented)  # a program needs the run-time library of what the libraries were built with
    if(RAFTD_SANITIZE)
        set(instrumented "-DCMAKE_CXX_FLAGS=-fsanitize=${RAFTD_SANITIZE} -fno-sanitize-recover=all")
    elseif(RAFTD_COVERAGE)
        set(instrumented -DCMAKE_EXE_LINKER_FLAGS=${counting})
    endif()
    set(prefix ${CMAKE_BINARY_DIR}/installed)
    add_test(NAME install.tree
        COMMAND ${CMAKE_COMMAND} --install ${CMAKE_BINARY_DIR} --prefix ${prefix})
    add_test(NAME install.examples
        COMMAND ${CMAKE_CTEST_COMMAND} --build-and-test ${CMAKE_SOURCE_DIR}/examples ${CMAKE_BINARY_DIR}/examples
            --build-generator Ninja --build-noclean --build-options -DCMAKE_PREFIX_PATH=${prefix}
            -DCMAKE_BUILD_TYPE=Debug -DCMAKE_CXX_COMPILER=${CMAKE_CXX_COMPILER} ${instrumented}
            "-DCMAKE_CXX_COMPILER_LAUNCHER=${CMAKE_CXX_COMPILER_LAUNCHER}"
            --test-command ${CMAKE_BINARY_DIR}/examples/elect)
    set_tests_properties(install.tree PROPERTIES LABELS install FIXTURES_SETUP installed)
    add_test(NAME install.application
        COMMAND ${Python3_EXECUTABLE} ${CMAKE_SOURCE_DIR}/tests/install/application_test.py ${prefix}
            ${CMAKE_CXX_COMPILER} ${CMAKE_SOURCE_DIR})
    set_tests_properties(install.application PROPERTIES LABELS "install;long" FIXTURES_REQUIRED installed)
    set_tests_properties(install.examples PROPERTIES LABELS "install;long" FIXTURES_REQUIRED installed
        FIXTURES_SETUP examples)
    add_test(NAME install.election
        COMMAND ${Python3_EXECUTABLE} ${CMAKE_SOURCE_DIR}/tests/install/election_test.py
            ${CMAKE_BINARY_DIR}/examples/election)
    set_tests_properties(install.election PROPERTIES LABELS "install;long" FIXTURES_REQUIRED examples)
    string(REPLACE ${CMAKE_SOURCE_DIR}/build- "" preset ${CMAKE_BINARY_DIR})
    foreach(name package machines)
        add_test(NAME install.${name} COMMAND ${Python3_EXECUTABLE} ${CMAKE_SOURCE_DIR}/tests/install/${name}_test.py
            ${CMAKE_SOURCE_DIR} ${preset})
        set_tests_properties(install.${name} PROPERTIES LABELS "install;long"
            RESOURCE_LOCK package_directory ENVIRONMENT PYTHONDONTWRITEBYTECODE=1)
    endforeach()
    set_property(TEST install.package APPEND PROPERTY RESOURCE_LOCK default_ports)  # for the cluster in the image
    # Its servers are programs of examples/.
    if(TEST e2e.kv)
        set_tests_properties(e2e.kv e2e.chaos PROPERTIES FIXTURES_REQUIRED examples)
    endif()
endif()
