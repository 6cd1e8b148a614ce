// Serializes the control messages whose `string` fields may contain bytes from a client, a peer or the command line.
//
// A receiver discards an entire message if one `string` field is not UTF-8. Code that builds a message may nevertheless
// copy any bytes into such a field, because they are escaped here. Can be called on any thread.
#pragma once

#include <string>

#include "base/alarm.h"
#include "base/recent_writers.h"
#include "proto/frame.h"
#include "raftd/types.h"

namespace google::protobuf {
class Message;
}
namespace raftd::pb {
class Id128;
class LimitStatus;
class Writer;
}  // namespace raftd::pb

namespace raftd::proto {

/// Returns the encoding of `message`, which every receiver can parse. In `string` fields, each byte that is not part of
/// valid UTF-8 becomes \xNN. `bytes` fields are unchanged. Map fields are written in a fixed order, so that simulator
/// runs are reproducible.
std::string serialize(const google::protobuf::Message& message);
/// Returns a frame on stream 0 that carries the result of serialize().
Slice encode_frame(FrameType type, const google::protobuf::Message& message);
/// Parses the payload of a frame from encode_frame(). Returns false if the message is malformed.
bool decode_payload(ByteView payload, google::protobuf::Message& message);

void set_id(pb::Id128& to, Uuid id);
Uuid get_id(const pb::Id128& id);

// These functions make the client's name short and printable, because a gateway's heartbeat has little room.
void set_limit(pb::LimitStatus& to, const LimitUsage& limit);
void set_writer(pb::Writer& to, const ClientBytes& writer);

}  // namespace raftd::proto
