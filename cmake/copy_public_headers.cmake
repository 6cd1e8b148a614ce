# Copies each of HEADERS to DESTINATION/<directory>/<file> and adds the prefix raftd/ to its includes. Lines with the
# comment "removed on installation" are dropped. public_api.cmake runs this script at build time.
cmake_minimum_required(VERSION 3.25)

list(TRANSFORM HEADERS REPLACE "^.*/([^/]+/[^/]+)$" "\\1" OUTPUT_VARIABLE names)
foreach(header name IN ZIP_LISTS HEADERS names)
    file(READ ${header} text)
    string(REGEX REPLACE "\n[^\n]*// removed on installation[^\n]*" "" text "${text}")
    string(REGEX MATCHALL "#include \"(base|client|io|proto|raft)/[^\"]*" includes "${text}")
    list(TRANSFORM includes REPLACE "#include \"" "")
    list(REMOVE_ITEM includes ${names})
    if(includes)
        message(FATAL_ERROR "the public header ${name} includes ${includes}, which is not listed in PUBLIC_HEADERS")
    endif()
    string(REGEX REPLACE "#include \"(base|client|io|proto|raft)/" "#include \"raftd/\\1/" text "${text}")

    # An unchanged copy keeps its timestamp, so that applications are not recompiled.
    set(old_text "")
    if(EXISTS ${DESTINATION}/${name})
        file(READ ${DESTINATION}/${name} old_text)
    endif()
    if(NOT text STREQUAL old_text)
        file(WRITE ${DESTINATION}/${name} "${text}")
    endif()
endforeach()

# Remove the copies of headers that were renamed or are no longer public.
file(GLOB_RECURSE copies RELATIVE ${DESTINATION} ${DESTINATION}/*)
list(REMOVE_ITEM copies ${names})
foreach(name ${copies})
    file(REMOVE ${DESTINATION}/${name})
endforeach()
