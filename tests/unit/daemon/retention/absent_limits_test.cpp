// Tests that a command which names its subject, but sets no position and no limit, deletes nothing. The commands come
// from the definition of pb::Request, so a new one that takes an absent number for "all" or "at once" fails here.
#include "proto/requests.h"
#include "tests/unit/daemon/topic_fixture.h"

namespace raftd::sim {
namespace {

using AbsentLimits = TopicFixture;
using Field = google::protobuf::FieldDescriptor;

/// Sets the names in `message` to `t`, its topic to `topic`, and each enumeration to its value number `variant`.
void name_subject(google::protobuf::Message& message, TopicId topic, int variant) {
    const google::protobuf::Reflection& access = *message.GetReflection();
    for (int i = 0; i < message.GetDescriptor()->field_count(); ++i) {
        const Field* field = message.GetDescriptor()->field(i);
        if (field->is_repeated()) continue;
        if (field->name() == "topic") access.SetUInt64(&message, field, raw(topic));
        if (field->cpp_type() == Field::CPPTYPE_STRING) access.SetString(&message, field, "t");
        if (field->cpp_type() == Field::CPPTYPE_MESSAGE) access.MutableMessage(&message, field);
        if (const auto* values = field->enum_type())
            access.SetEnum(&message, field, values->value(variant % values->value_count()));
    }
}

TEST_F(AbsentLimits, NoCommandDeletesRecordsOrSetsALimit) {
    start_as_leader();
    const TopicId topic = create("t");
    add(topic, 3), add(kNoTopic);
    take_snapshot();
    const state::State& state = harness.node().state();

    const auto* bodies = pb::Request::descriptor()->FindOneofByName("body");
    for (int i = 0; i < 4 * bodies->field_count(); ++i) {
        pb::Request request;
        name_subject(*request.GetReflection()->MutableMessage(&request, bodies->field(i / 4)), topic, i % 4);
        if (!proto::properties_of(request).is_command) continue;

        SCOPED_TRACE(request.ShortDebugString());
        harness.rpc(request);
        harness.run_for(milliseconds(100));
        const pb::RetentionInfo log = rpc("retention {}").retained();
        ASSERT_EQ(log.first_lsn(), 1u);
        ASSERT_EQ(log.bytes() | log.age_ms() | log.records(), 0u);
        const state::TopicPolicy policy = state.topics().describe(topic).value().details.policy;
        ASSERT_FALSE(policy.has_age_limit() || policy.is_compacted() || policy.bytes_max != 0);
        ASSERT_EQ(read(topic, {}), through(1, 3));
    }
}

}  // namespace
}  // namespace raftd::sim
