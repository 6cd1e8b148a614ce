#include "proto/serialize.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/io/zero_copy_stream_impl_lite.h>
#include <google/protobuf/message.h>

#include <memory>

#include "base/text.h"
#include "proto/control.pb.h"
#include "proto/requests.h"

namespace raftd::proto {
namespace {

using google::protobuf::FieldDescriptor;
using google::protobuf::Message;

/// One string or nested message in a field. `index` is -1 unless the field is repeated.
struct FieldValue {
    const FieldDescriptor* field;
    int index;

    bool is_string() const { return field->type() == FieldDescriptor::TYPE_STRING; }
    std::string string_in(const Message& owner) const {
        const auto& access = *owner.GetReflection();
        return index < 0 ? access.GetString(owner, field) : access.GetRepeatedString(owner, field, index);
    }
    const Message& message_in(const Message& owner) const {
        const auto& access = *owner.GetReflection();
        return index < 0 ? access.GetMessage(owner, field) : access.GetRepeatedMessage(owner, field, index);
    }
};

/// Calls `visit` with each string and each nested message that is set in `message`.
template <class Visitor>
void for_each_value(const Message& message, const Visitor& visit) {
    const auto& type = *message.GetDescriptor();
    const auto& access = *message.GetReflection();
    for (int number = 0; number < type.field_count(); ++number) {
        const FieldDescriptor* field = type.field(number);
        if (field->type() != FieldDescriptor::TYPE_STRING && field->type() != FieldDescriptor::TYPE_MESSAGE) continue;
        if (field->is_repeated())
            for (int index = 0; index < access.FieldSize(message, field); ++index) visit(FieldValue{field, index});
        else if (access.HasField(message, field))
            visit(FieldValue{field, -1});
    }
}

bool has_invalid_string(const Message& message) {
    bool is_invalid = false;
    for_each_value(message, [&](FieldValue value) {
        is_invalid |=
            value.is_string() ? !is_utf8(value.string_in(message)) : has_invalid_string(value.message_in(message));
    });
    return is_invalid;
}

void escape_strings(Message& message) {
    const auto& access = *message.GetReflection();
    for_each_value(message, [&](FieldValue value) {
        const auto [field, index] = value;
        if (!value.is_string())
            escape_strings(index < 0 ? *access.MutableMessage(&message, field)
                                     : *access.MutableRepeatedMessage(&message, field, index));
        else if (index < 0)
            access.SetString(&message, field, escape_invalid_utf8(value.string_in(message)));
        else
            access.SetRepeatedString(&message, field, index, escape_invalid_utf8(value.string_in(message)));
    });
}

}  // namespace

std::string serialize(const Message& message) {
    std::unique_ptr<Message> escaped;
    if (has_invalid_string(message)) {
        escaped.reset(message.New());
        escaped->CopyFrom(message);
        escape_strings(*escaped);
    }

    std::string bytes;
    google::protobuf::io::StringOutputStream stream(&bytes);
    google::protobuf::io::CodedOutputStream coded(&stream);
    coded.SetSerializationDeterministic(true);
    (escaped ? *escaped : message).SerializeToCodedStream(&coded);
    coded.Trim();
    return bytes;
}

Slice encode_frame(FrameType type, const Message& message) {
    return make_message_frame(type, 0, as_bytes(serialize(message)));
}

bool decode_payload(ByteView payload, Message& message) {
    const ByteView bytes = extract_message(payload);
    return message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()));
}

void set_id(pb::Id128& to, Uuid id) {
    to.set_high(id.high);
    to.set_low(id.low);
}

Uuid get_id(const pb::Id128& id) { return {id.high(), id.low()}; }

void set_limit(pb::LimitStatus& to, const LimitUsage& limit) {
    to.set_name(std::string(limit.name));
    to.set_used(limit.used);
    to.set_max(limit.max);
    to.set_client(account_name(limit.client));
}

void set_writer(pb::Writer& to, const ClientBytes& writer) {
    to.set_client(account_name(writer.client));
    to.set_bytes(writer.bytes);
}

}  // namespace raftd::proto
