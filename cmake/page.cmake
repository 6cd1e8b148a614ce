# Functions that embed an HTML page in a generated C++ header.

# Reads `file` into `variable`, and makes CMake run again when the file changes.
function(raftd_read_page file variable)
    set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${file})
    file(READ ${file} html)
    set(${variable} "${html}" PARENT_SCOPE)
endfunction()

# Sets `variable` to the initializer of a null-terminated char array that contains `html`. Compilers need not accept a
# string literal of more than 64 KiB, even if it is written in several parts.
function(raftd_char_array html variable)
    string(HEX "${html}" digits)
    string(REGEX REPLACE "(..)" "'\\\\x\\1'," chars "${digits}")
    string(REPLACE "'\\x0a'," "'\\x0a',\n" chars "${chars}")
    set(${variable} "{\n${chars}0}" PARENT_SCOPE)
endfunction()

# Sets `variable` to the Content-Security-Policy hash source that allows the inline element `tag` of `html`.
function(raftd_csp_hash html tag variable)
    if(NOT html MATCHES "<${tag}>(.*)</${tag}>")
        message(FATAL_ERROR "the page has no <${tag}> element")
    endif()
    set(content_file ${CMAKE_CURRENT_BINARY_DIR}/inline_${tag}.txt)
    file(WRITE ${content_file} "${CMAKE_MATCH_1}")
    execute_process(COMMAND ${RAFTD_OPENSSL_PROGRAM} dgst -sha256 -binary ${content_file}
                    COMMAND ${RAFTD_OPENSSL_PROGRAM} base64
                    OUTPUT_VARIABLE hash OUTPUT_STRIP_TRAILING_WHITESPACE COMMAND_ERROR_IS_FATAL ANY)
    set(${variable} "'sha256-${hash}'" PARENT_SCOPE)
endfunction()
