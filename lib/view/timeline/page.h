// A timeline as one web page that needs nothing else: who led, what was committed where, what went wrong, and
// each message that is known. Its data is written by page.cpp and read by the script of page.html, so the two
// change together.
#pragma once

#include <string>
#include <vector>

#include "view/timeline/timeline.h"

namespace raftd::view {

struct PageInfo {
    std::string title;                 // what kind of run, or how the cluster is, in a few words
    std::string description{};         // more of it, for those who ask
    std::string command;               // repeats the run, or makes the page
    std::vector<std::string> notes{};  // what a reader must know of where it comes from, in sentences
};

std::string render_timeline_page(const Timeline& timeline, const PageInfo& info);

}  // namespace raftd::view
