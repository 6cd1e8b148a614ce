#include "daemon/clients/responses.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/io/zero_copy_stream_impl_lite.h>

#include "proto/control.pb.h"
#include "proto/errors.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {

/// Serializes map fields in a fixed order, so that simulator runs are reproducible.
std::string serialize(const pb::Response& response) {
    std::string text;
    google::protobuf::io::StringOutputStream stream(&text);
    google::protobuf::io::CodedOutputStream coded(&stream);
    coded.SetSerializationDeterministic(true);
    response.SerializeToCodedStream(&coded);
    coded.Trim();
    return text;
}

}  // namespace

void send_response(Clients& clients, const Requester& to, const pb::Response& response) {
    if (!clients.owns(to.conn)) return;
    std::string text = serialize(response);
    clients.on_response_sent(to.conn, text.size());
    clients.send(to.conn, proto::make_message_frame(proto::FrameType::response, to.stream, as_bytes(text)));
}

void send_error(Clients& clients, const Requester& to, const Error& err, NodeId leader) {
    pb::Response response;
    pb::Error& refusal = *response.mutable_error();
    encode_error(err, refusal);
    refusal.set_leader(raw(leader));
    send_response(clients, to, response);
}

}  // namespace raftd::daemon
