# Installs the public headers below include/raftd: an application writes <raftd/client/client.h>, and may have a
# lib/base/types.h of its own. So their includes of each other get that prefix here, and a line that says "left out when
# this is installed" goes. Run by `cmake --install`, with SOURCE and GENERATED.
set(target $ENV{DESTDIR}${CMAKE_INSTALL_PREFIX}/include/raftd)
file(GLOB headers RELATIVE ${SOURCE} ${SOURCE}/base/*.h ${SOURCE}/client/*.h ${SOURCE}/io/*.h ${SOURCE}/proto/*.h
     ${SOURCE}/raft/*.h)
list(REMOVE_ITEM headers client/asio_runner.h client/client_impl.h)  # of the library's own sources
set(installed)
foreach(header ${headers} proto/control.pb.h)
    set(from ${SOURCE}/${header})
    if(NOT EXISTS ${from})
        set(from ${GENERATED}/${header})
    endif()
    file(READ ${from} text)
    string(REGEX REPLACE "#include \"(base|client|io|proto|raft)/" "#include \"raftd/\\1/" text "${text}")
    string(REGEX REPLACE "\n[^\n]*// left out when this is installed[^\n]*" "" text "${text}")
    set(before)
    if(EXISTS ${target}/${header})
        file(READ ${target}/${header} before)
    endif()
    if(NOT text STREQUAL before)  # what is built with them isn't built again for nothing
        file(WRITE ${target}/${header} "${text}")
    endif()
    list(APPEND CMAKE_INSTALL_MANIFEST_FILES ${CMAKE_INSTALL_PREFIX}/include/raftd/${header})
endforeach()
