# Install rules for the programs, the documentation, and the libraries raftd::client, raftd::client_shared and
# raftd::raft with their headers.
include(GNUInstallDirs)
include(CMakePackageConfigHelpers)
set(libdir ${CMAKE_INSTALL_LIBDIR})
if(CMAKE_LIBRARY_ARCHITECTURE AND EXISTS /etc/debian_version)
    # Use the multiarch directory for every prefix, so that any build can be packaged.
    set(libdir lib/${CMAKE_LIBRARY_ARCHITECTURE})
endif()

# `cmake --install BUILD --component unstripped` installs all files with their debug information.
set(CMAKE_INSTALL_DEFAULT_COMPONENT_NAME unstripped)

install(TARGETS raftd raftctl raftgate raftsim RUNTIME)
install(FILES README.md LICENSE CHANGELOG.md SECURITY.md DESTINATION ${CMAKE_INSTALL_DOCDIR})
install(DIRECTORY docs examples DESTINATION ${CMAKE_INSTALL_DOCDIR})
install(FILES deploy/chart/alerts.yml DESTINATION ${CMAKE_INSTALL_DOCDIR}/deploy/chart)  # where the guides link to
install(DIRECTORY include/raftd DESTINATION include)

# An application may use Asio with different configuration macros, which would violate the one-definition rule. The
# objects that contain Asio are therefore merged with `ld -r`, and all symbols outside namespace raftd are made local.
# objcopy cannot localize GCC's "unique" symbols, so those are disabled.
foreach(library raftd_asio raftd_client_asio)
    target_compile_options(${library} PRIVATE $<$<CXX_COMPILER_ID:GNU>:-fno-gnu-unique>)
endforeach()
set(asio_object ${PROJECT_BINARY_DIR}/network.o)
add_custom_command(OUTPUT ${asio_object} DEPENDS raftd_asio raftd_client_asio COMMAND_EXPAND_LISTS VERBATIM
    COMMAND ${CMAKE_CXX_COMPILER} -r -nostdlib -fuse-ld=bfd -Wl,--force-group-allocation -o ${asio_object}
            $<TARGET_OBJECTS:raftd_asio> $<TARGET_OBJECTS:raftd_client_asio>
    COMMAND ${CMAKE_OBJCOPY} --wildcard --keep-global-symbol=*5raftd* ${asio_object})

# libraftd.a and libraftd.so contain the same objects. The shared library has the full version in its file name and in
# its symbol versions (docs/internals/design.md#libraries).
set(objects "")
foreach(library raftd_base raftd_raft raftd_io raftd_pb raftd_proto raftd_sha256 raftd_client)
    list(APPEND objects $<TARGET_OBJECTS:${library}>)
endforeach()
add_library(raftd_archive STATIC ${objects} ${asio_object})
add_library(raftd_shared SHARED ${objects} ${asio_object})
foreach(library raftd_archive raftd_shared)
    set_target_properties(${library} PROPERTIES OUTPUT_NAME raftd LINKER_LANGUAGE CXX SOVERSION ${PROJECT_VERSION})
    target_compile_features(${library} INTERFACE cxx_std_20)
    target_include_directories(${library} INTERFACE $<INSTALL_INTERFACE:include>)
    target_link_libraries(${library} INTERFACE Boost::headers)
endforeach()

configure_file(cmake/libraftd.map.in libraftd.map @ONLY)
target_link_options(raftd_shared PRIVATE -Wl,--version-script=${PROJECT_BINARY_DIR}/libraftd.map)
# The thread of a name lookup can outlive its client, so dlclose() must not unmap the code.
target_link_options(raftd_shared PRIVATE -Wl,-z,nodelete)
if(NOT RAFTD_SANITIZE)  # clang links the sanitizer runtime only into programs.
    target_link_options(raftd_shared PRIVATE -Wl,-z,defs)
endif()
target_link_libraries(raftd_shared PRIVATE PkgConfig::RAFTD_PROTOBUF OpenSSL::SSL PkgConfig::XXHASH Threads::Threads)
raftd_add_public_library(client_shared raftd_shared)

# raftd::raft and raftd::client are the same archive, but only the client needs protobuf, OpenSSL and threads.
target_link_libraries(raftd_archive INTERFACE PkgConfig::XXHASH)
add_library(raftd_static_client INTERFACE)
target_link_libraries(raftd_static_client
                      INTERFACE raftd_archive PkgConfig::RAFTD_PROTOBUF OpenSSL::SSL Threads::Threads)
set_target_properties(raftd_archive PROPERTIES EXPORT_NAME raft)
set_target_properties(raftd_static_client PROPERTIES EXPORT_NAME client)
set_target_properties(raftd_shared PROPERTIES EXPORT_NAME client_shared)
install(TARGETS raftd_archive raftd_static_client raftd_shared EXPORT raftdTargets
        ARCHIVE DESTINATION ${libdir} LIBRARY DESTINATION ${libdir})

install(EXPORT raftdTargets NAMESPACE raftd:: DESTINATION ${libdir}/cmake/raftd)
write_basic_package_version_file(raftdConfigVersion.cmake COMPATIBILITY SameMinorVersion)
install(FILES cmake/raftdConfig.cmake ${PROJECT_BINARY_DIR}/raftdConfigVersion.cmake DESTINATION ${libdir}/cmake/raftd)

# Generates and installs the relocatable pkg-config file <name>.pc.
function(raftd_install_pkg_config name libs requires)
    string(REGEX REPLACE "[^/]+" ".." path_to_prefix ${libdir}/pkgconfig)
    configure_file(cmake/raftd.pc.in ${name}.pc @ONLY)
    install(FILES ${PROJECT_BINARY_DIR}/${name}.pc DESTINATION ${libdir}/pkgconfig)
endfunction()
raftd_install_pkg_config(raftd "-l:libraftd.a -pthread" "protobuf openssl libxxhash")
raftd_install_pkg_config(raftd-shared -lraftd "")

# Runs objcopy with `option` on the installed file of `target` in `directory`, unless a single component is installed.
function(raftd_install_objcopy target directory option)
    cmake_path(ABSOLUTE_PATH directory BASE_DIRECTORY [[${CMAKE_INSTALL_PREFIX}]])
    string(CONFIGURE [[
        if(NOT CMAKE_INSTALL_COMPONENT)
            get_filename_component(raftd_file "@directory@/$<TARGET_FILE_NAME:@target@>" ABSOLUTE)
            execute_process(COMMAND "@CMAKE_OBJCOPY@" @option@ "$ENV{DESTDIR}${raftd_file}" COMMAND_ERROR_IS_FATAL ANY)
        endif()
    ]] code @ONLY)
    install(CODE "${code}")
endfunction()

# Debug information is most of a binary's size. raftd keeps it, compressed, so that a core dump has line numbers.
# The other binaries keep their symbols. The message of a failed CHECK has its file and line in any case.
raftd_install_objcopy(raftd ${CMAKE_INSTALL_BINDIR} --compress-debug-sections)
foreach(program raftctl raftgate raftsim)
    raftd_install_objcopy(${program} ${CMAKE_INSTALL_BINDIR} --strip-debug)
endforeach()
foreach(library raftd_archive raftd_shared)
    raftd_install_objcopy(${library} ${libdir} --strip-debug)
endforeach()

# The programs for the archive that scripts/package builds (design.md#the-archive). They are linked from the
# same objects, but contain OpenSSL and find their other libraries in ../lib.
foreach(program raftd raftctl raftgate)
    add_executable(portable_${program} EXCLUDE_FROM_ALL $<TARGET_OBJECTS:${program}>)
    set_target_properties(portable_${program} PROPERTIES
        OUTPUT_NAME ${program} RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/portable LINKER_LANGUAGE CXX)
    # The static OpenSSL comes first and defines every symbol, so --as-needed drops the shared one. Its symbols stay
    # hidden from the system's libcurl. On Debian 13, it needs zlib and zstd.
    get_target_property(libraries ${program} LINK_LIBRARIES)
    target_link_libraries(portable_${program} PRIVATE
        -Wl,--whole-archive -l:libssl.a -l:libcrypto.a -Wl,--no-whole-archive ${libraries} z zstd)
    target_link_options(portable_${program} PRIVATE -Wl,--as-needed -Wl,--exclude-libs,ALL)
    # Unlike RUNPATH, the older RPATH also applies to the libraries' own dependencies.
    target_link_options(portable_${program} PRIVATE -Wl,--disable-new-dtags)
    set_target_properties(portable_${program} PROPERTIES INSTALL_RPATH $ORIGIN/../lib BUILD_WITH_INSTALL_RPATH ON)
endforeach()
