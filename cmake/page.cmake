# Functions that embed an HTML page in a generated C++ header.

# Reads `file` into `variable`, and makes CMake run again when the file changes.
function(raftd_read_page file variable)
    set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${file})
    file(READ ${file} html)
    set(${variable} "${html}" PARENT_SCOPE)
endfunction()

# Reads a script or a style sheet into `variable`, without its comments, indentation and blank lines. A string in the
# file must therefore neither span lines nor contain `/*`, or `//` after two spaces.
function(raftd_read_code file variable)
    raftd_read_page(${file} text)
    string(REGEX REPLACE "(\n|  )//[^\n]*" "" text "\n${text}")
    string(REGEX REPLACE "/[*][^*]*[*]+([^/*][^*]*[*]+)*/" "" text "${text}")
    string(REGEX REPLACE "\n[ \n]+" "\n" text "${text}")
    set(${variable} "${text}" PARENT_SCOPE)
endfunction()

# Appends the JavaScript module `name` to the caller's variable `script`, after the modules that it imports. A module
# becomes a function, whose result `modules.NAME` holds its exports. Modules may import only names, may export only
# functions, classes and constants, and must not import each other in a cycle.
function(raftd_link_module directory name)
    string(FIND "${script}" "\nmodules.${name} = " offset)
    if(NOT offset EQUAL -1)
        return()
    endif()
    raftd_read_code(${directory}/${name}.js text)

    set(source "from \"[.]/([a-z_]+)[.]js\"")
    string(REGEX MATCHALL "${source}" imports "${text}")
    list(TRANSFORM imports REPLACE "${source}" "\\1")
    foreach(import IN LISTS imports)
        raftd_link_module(${directory} ${import})
    endforeach()
    string(REGEX REPLACE "\nimport ([^\"]+) ${source}" "\nconst \\1 = modules.\\2" text "${text}")

    set(export "\nexport (async function|function|class|const) ([A-Za-z0-9$_]+)")
    string(REGEX MATCHALL "${export}" exports "${text}")
    list(TRANSFORM exports REPLACE "${export}" "\\2")
    list(JOIN exports ", " exports)
    string(REGEX REPLACE "${export}" "\n\\1 \\2" text "${text}")

    if(text MATCHES "\n(import|export) [^\n]*")
        message(FATAL_ERROR "${directory}/${name}.js has a statement that cannot be linked:${CMAKE_MATCH_0}")
    endif()
    set(script "${script}\nmodules.${name} = (() => {${text}return {${exports}};\n})();" PARENT_SCOPE)
endfunction()

# Sets `variable` to the file page.html of `directory`, with style.css and the modules of main.js as inline elements.
function(raftd_link_page directory variable)
    raftd_read_page(${directory}/page.html page)
    raftd_read_code(${directory}/style.css style)
    set(script "\"use strict\";\nconst modules = {};")
    raftd_link_module(${directory} main)

    string(REPLACE "<link rel=\"stylesheet\" href=\"style.css\">" "<style>${style}</style>" page "${page}")
    string(REPLACE "<script type=\"module\" src=\"main.js\"></script>" "<script>${script}</script>" page "${page}")
    set(${variable} "${page}" PARENT_SCOPE)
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
