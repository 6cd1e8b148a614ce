// Renders a timeline as a self-contained web page that shows leaders, commits, faults and messages. page.cpp
// writes the data and the script in page.html reads it, so the two files must change together.
#pragma once

#include <string>

#include "view/timeline/timeline.h"

namespace raftd::view {

/// The descriptive text of a timeline page.
struct PageInfo {
    std::string title;          // the kind of run, in a few words
    std::string description{};  // a longer description, shown as a tooltip
    std::string command;        // the command that reproduces the run
};

/// Returns a self-contained HTML document that displays `timeline`.
std::string render_timeline_page(const Timeline& timeline, const PageInfo& info);

}  // namespace raftd::view
