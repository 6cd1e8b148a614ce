// Serves `DELETE /v1/topics/NAME@*`. The handler looks up the partitions, and deletes them by their IDs with one
// command, so that either all of them are deleted or none. Single-threaded.
// Read next: gateway/http/control_handler.h.
#include "client/partitions.h"
#include "gateway/http/control_handler.h"
#include "proto/control.pb.h"

namespace raftd::gateway {
namespace {

class PartitionDeletionHandler final : public ControlHandler {
public:
    using ControlHandler::ControlHandler;

private:
    enum class Step : uint8_t { finding, deleting };

    std::optional<HttpError> start() override {
        pb::Request request;
        request.mutable_get_topics()->add_names(name_);
        request.mutable_get_topics()->set_with_partitions(true);
        send(request.SerializeAsString());
        return std::nullopt;
    }

    bool respond_success(LeaderResponse response, Instant /*now*/) override {
        if (step_ == Step::deleting) return respond_no_content();

        const pb::Topics& found = response.message->topics();
        for (const pb::TopicInfo& topic : found.topics()) {
            deletion_.mutable_delete_topics()->add_topics()->set_id(topic.id());
            context_.session.topics().forget(topic.name(), TopicId{topic.id()});
        }

        if (!deletion_.has_delete_topics()) return respond_error(no_topic_error(name_));

        step_ = Step::deleting;
        send(deletion_.SerializeAsString());
        return false;
    }

    bool respond_unknown(const Error& cause) override {
        HttpError http_error = unknown_outcome_error(cause);
        http_error.status = 424;  // A retry could delete a newer topic.
        http_error.resolve_request = "GET /v1/topics?prefix=" + name_;
        return respond_error(http_error);
    }

    const std::string name_ = client::name_of_all_partitions(request_.path_param).value();
    Step step_ = Step::finding;
    pb::Request deletion_;
};

}  // namespace

HandlerPtr make_partition_deletion_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                           const std::string& caller) {
    return std::make_unique<PartitionDeletionHandler>(context, id, parsed, caller);
}

}  // namespace raftd::gateway
