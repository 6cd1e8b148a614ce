// Serializes the control messages whose `string` fields may contain bytes from a client, a peer or the command line.
//
// A receiver discards an entire message if one `string` field is not UTF-8. Code that builds a message may nevertheless
// copy any bytes into such a field, because they are escaped here. Can be called on any thread.
#pragma once

#include <string>

namespace google::protobuf {
class Message;
}

namespace raftd::proto {

/// Returns the encoding of `message`, which every receiver can parse. In `string` fields, each byte that is not part of
/// valid UTF-8 becomes \xNN. `bytes` fields are unchanged. Map fields are written in a fixed order, so that simulator
/// runs are reproducible.
std::string serialize(const google::protobuf::Message& message);

}  // namespace raftd::proto
