// Formats protocol frames for traces.
#pragma once

#include <string>

#include "proto/frame.h"

namespace raftd::sim {

/// Returns a one-line description of a frame: its type and its most important fields.
std::string describe_frame(const proto::FrameHeader& header, ByteView payload);

}  // namespace raftd::sim
