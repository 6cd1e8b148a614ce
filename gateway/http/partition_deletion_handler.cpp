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
    std::optional<HttpError> start() override {
        pb::Request request;
        request.mutable_get_topics()->add_names(name_);
        request.mutable_get_topics()->set_with_partitions(true);
        send(request.SerializeAsString());
        return std::nullopt;
    }

    bool respond_success(LeaderResponse response, Instant /*now*/) override {
        if (is_deleting_) return respond_no_content();
        if (response.message->topics().topics().empty()) return respond_error(no_topic_error(name_));

        pb::Request request;
        for (const pb::TopicInfo& partition : response.message->topics().topics()) {
            request.mutable_delete_topics()->add_topics()->set_id(partition.id());
            context_.session.topics().forget(partition.name(), TopicId{partition.id()});
        }
        is_deleting_ = true;
        send(request.SerializeAsString());
        return false;
    }

    bool respond_unknown(const Error& cause) override {
        HttpError http_error = unknown_outcome_error(cause);
        http_error.status = 424;  // A retry could delete a newer topic.
        http_error.resolve_request = "GET /v1/topics/" + name_;
        return respond_error(http_error);
    }

    const std::string name_ = client::name_of_all_partitions(request_.path_param).value();
    bool is_deleting_ = false;
};

}  // namespace

HandlerPtr make_partition_deletion_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                           const std::string& caller) {
    return std::make_unique<PartitionDeletionHandler>(context, id, parsed, caller);
}

}  // namespace raftd::gateway
