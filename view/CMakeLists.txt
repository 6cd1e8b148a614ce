raftd_add_library(raftd_view PCH raftd_proto_pch
    SOURCES
        advice.cpp
        alarms.cpp
        backup.cpp
        cluster.cpp
        diagnosis.cpp
        erasure.cpp
        errors.cpp
        events.cpp
        gateways.cpp
        groups.cpp
        json.cpp
        json_record_detector.cpp
        key_field.cpp
        limits.cpp
        location.cpp
        metrics.cpp
        notes.cpp
        record_decoder.cpp
        record_json.cpp
        records.cpp
        resources.cpp
        text.cpp
        timeline/page.cpp
        top.cpp
        writers.cpp
        written_time.cpp
    LINK raftd_proto raftd_conf fmt::fmt)
target_link_libraries(raftd_view PRIVATE Boost::headers)
target_compile_options(raftd_view PRIVATE ${RAFTD_COLD_OPTIONS})
if(RAFTD_COLD_OPTIONS)
    # An import parses each line of a file twice. A level above that of the precompiled header crashes GCC 12.
    set_source_files_properties(key_field.cpp PROPERTIES COMPILE_OPTIONS -O1)
endif()

# The timeline page is opened as a local file, so it needs no Content-Security-Policy.
raftd_read_page(timeline/page.html html)
raftd_char_array("${html}" chars)
file(CONFIGURE OUTPUT ${RAFTD_GENERATED_DIR}/view/timeline/page_html.h @ONLY CONTENT [[
// Generated from view/timeline/page.html. Do not edit.
#pragma once
namespace raftd::view {
inline constexpr char kRunPage[] = @chars@;
}  // namespace raftd::view
]])
