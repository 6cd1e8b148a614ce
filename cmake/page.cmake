# gateway/page.html as a string of raftgate, and the policy by which a browser runs that script and that style, and nothing
# else. The policy names them by their SHA-256 in base64, which CMake doesn't have.
function(raftd_hash_source text variable)
    string(SHA256 rest "${text}")
    string(APPEND rest 00)  # 32 bytes are 10 groups of 3, and 2 more
    set(digits ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/)
    set(out)
    while(rest)
        string(SUBSTRING "${rest}" 0 6 group)
        string(SUBSTRING "${rest}" 6 -1 rest)
        foreach(shift 18 12 6 0)
            math(EXPR digit "0x${group} >> ${shift} & 63")
            string(SUBSTRING ${digits} ${digit} 1 digit)
            string(APPEND out ${digit})
        endforeach()
    endwhile()
    string(REGEX REPLACE ".$" "=" out ${out})
    set(${variable} "'sha256-${out}'" PARENT_SCOPE)
endfunction()

set(file ${CMAKE_SOURCE_DIR}/gateway/page.html)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${file})
file(READ ${file} page)
foreach(tag script style)
    string(REGEX MATCH "<${tag}>.*</${tag}>" text "${page}")
    string(REGEX REPLACE "^<${tag}>|</${tag}>$" "" text "${text}")
    raftd_hash_source("${text}" ${tag})
endforeach()
file(CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/generated/gate/page_html.h @ONLY CONTENT [[
// Made from gateway/page.html by cmake/page.cmake.
#pragma once
namespace raftd::gate {
inline constexpr char kPageScript[] = "@script@", kPageStyle[] = "@style@";
inline constexpr char kPageHtml[] = R"page(@page@)page";
}  // namespace raftd::gate
]])

# The page of a run or an incident. It has no policy, since it is opened as a file.
set(file ${CMAKE_SOURCE_DIR}/lib/view/timeline/page.html)
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${file})
file(READ ${file} page)
file(CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/generated/view/picture/page_html.h @ONLY CONTENT [[
// Made from lib/view/timeline/page.html by cmake/page.cmake.
#pragma once
namespace raftd::view {
inline constexpr char kRunPage[] = R"page(@page@)page";
}  // namespace raftd::view
]])
