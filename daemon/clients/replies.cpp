#include "daemon/clients/replies.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/io/zero_copy_stream_impl_lite.h>

#include "proto/control.pb.h"
#include "proto/errors.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {

/// Maps are written in order, so that a run of the simulator repeats.
std::string serialize(const pb::Answer& answer) {
    std::string text;
    google::protobuf::io::StringOutputStream stream(&text);
    google::protobuf::io::CodedOutputStream coded(&stream);
    coded.SetSerializationDeterministic(true);
    answer.SerializeToCodedStream(&coded);
    coded.Trim();
    return text;
}

}  // namespace

void answer(Clients& clients, const Requester& to, const pb::Answer& answer) {
    if (!clients.owns(to.conn)) return;
    std::string text = serialize(answer);
    clients.answered(to.conn, text.size());
    clients.send(to.conn, proto::make_message_frame(proto::FrameType::answer, to.stream, as_bytes(text)));
}

void refuse(Clients& clients, const Requester& to, const Error& why, NodeId leader) {
    pb::Answer said;
    pb::Error& refusal = *said.mutable_error();
    encode_error(why, refusal);
    refusal.set_leader(raw(leader));
    answer(clients, to, said);
}

}  // namespace raftd::daemon
