// Lists, stores and serves checkpoints. Every request starts by asking the leader for the list of checkpoints.
//
// An upload is buffered completely, because each part that is sent to the leader carries the SHA-256 of all data.
// The members never verify that hash, so the gateway does: an upload succeeds only after it has been read back, and a
// download sends its last part only if the hash matches.
#include <charconv>

#include "base/check.h"
#include "base/format.h"
#include "base/sha256.h"
#include "client/checkpoint_parts.h"
#include "gateway/backend/caller_requests.h"
#include "gateway/http/request_handler.h"
#include "proto/checkpoints.h"
#include "proto/requests.h"

namespace raftd::gateway {
namespace {

constexpr uint64_t kCheckpointWindowBytes = 512u << 10;
/// Covers the copies of the part that is in flight: the request, its frame and the connection's send buffer.
constexpr uint64_t kPartCopiesBytes = 768u << 10;
/// An upload gives up after the leader has refused this many parts, although the list showed no reason to.
constexpr uint32_t kPartRefusalsMax = 3;

view::Json checkpoint_json(const Checkpoint& checkpoint) {
    return view::Json::object()
        .add("id", checkpoint.id)
        .add("name", checkpoint.name)
        .add("upto", raw(checkpoint.upto))
        .add("size", checkpoint.size)
        .add("sha256", to_hex(checkpoint.sha256))
        .add("complete", checkpoint.is_complete)
        .add("time_ms", checkpoint.time_ms);
}

/// Returns the complete checkpoint for `upto`, or the latest complete checkpoint if `upto` is 0.
std::optional<Checkpoint> find_complete(const pb::RetentionInfo& list, uint64_t upto) {
    std::optional<Checkpoint> found;
    for (const pb::CheckpointInfo& info : list.checkpoints()) {
        const Checkpoint entry = client::decode_checkpoint(info);
        if (!entry.is_complete) continue;
        const bool is_requested = upto == 0 || info.upto() == upto;
        if (is_requested && (!found || entry.upto > found->upto)) found = entry;
    }
    return found;
}

/// Returns the reason why the cluster cannot accept a checkpoint for `upto`, or std::nullopt if there is none.
std::optional<HttpError> check_upto(const pb::RetentionInfo& list, uint64_t upto) {
    const auto refusal = [&](Errc code, Reason reason, const std::string& cause) {
        return error(code, reason, fmt::format("cannot store a checkpoint for LSN {}: {}", upto, cause));
    };

    if (const auto latest = find_complete(list, 0); latest && raw(latest->upto) >= upto)
        return HttpError{409, refusal(Errc::conflict, Reason::none,
                                      fmt::format("another checkpoint for LSN {} exists", raw(latest->upto)))};
    if (upto > list.last_lsn())
        return HttpError{416,
                         refusal(Errc::not_found, Reason::beyond_end,
                                 fmt::format("the checkpoint's LSN is beyond the end of the log; the last LSN is {}",
                                             list.last_lsn())),
                         {{"last_lsn", list.last_lsn()}}};
    // An application replays the records after its checkpoint, so none of them may be missing.
    if (upto + 1 < list.gapless_lsn())
        return HttpError{
            410,
            refusal(Errc::not_found, Reason::trimmed,
                    fmt::format("records after the checkpoint's LSN were trimmed; the log is complete from LSN {}",
                                list.gapless_lsn())),
            {{"first_lsn", list.first_lsn()}, {"gapless_lsn", list.gapless_lsn()}}};
    return std::nullopt;
}

/// Takes one checkpoint request through the steps in Step.
///
/// Invariants:
/// - The body is read only in Step::receiving, and a tail is open only in Step::reading.
/// - Only an upload receives a body or stores parts.
/// - Only a download streams its response, and it does so from a tail.
class CheckpointHandler final : public RequestHandler {
public:
    CheckpointHandler(Context& context, io::HttpId id, const ParsedRequest& parsed, const io::HttpRequest& request,
                      const std::string& caller)
        : RequestHandler(context, id),
          operation_(parsed.route->operation),
          name_(parsed.has("name") ? parsed.text("name") : proto::kAnyCheckpointName),
          usage_(context.quotas, caller),
          leader_call_(context.session, usage_),
          timeout_(context.session.pool(), context.clock.now()) {
        if (operation_ != Operation::list_checkpoints) error_ = parse_upto(parsed.path_param);
        if (const Result<void> valid = proto::check_checkpoint_name(name_); !valid && parsed.has("name"))
            error_ = to_http_error(valid.error());
        if (is_upload() && !error_) error_ = start_body(request);
    }
    ~CheckpointHandler() override {
        if (tail_) context_.session.close_tail(*tail_);
    }

    void on_body(io::HttpBodyChunk& chunk) override {
        if (chunk.parse_error != io::HttpParseError::none) {
            error_ = body_error(chunk.parse_error);
            return;
        }

        body_ += chunk.bytes;
        hasher_.add(as_bytes(chunk.bytes));
        needs_read_ = !chunk.is_last;
        if (!chunk.is_last) return;

        checkpoint_.size = body_.size();
        checkpoint_.sha256 = hasher_.finish();
        enter(Step::queued);
    }

    bool run(Instant now) override {
        if (error_) return respond_error(*error_);

        if (step_ == Step::receiving && needs_read_) {
            needs_read_ = false;
            context_.http.read_body(id_);
        }

        if (step_ == Step::queued) {
            if (!usage_.acquire(Resource::queries, 1))
                return timeout_.has_expired(now) &&
                       fail(error(Errc::unavailable, "the request timed out in the gateway's queue"));
            request_list();
        }

        if ((step_ == Step::listing || step_ == Step::storing) && poll_leader(now)) return true;
        return step_ == Step::reading && read_parts(now);
    }

    /// The server times out a request body, and a tail has its own timeout.
    Instant deadline() const override { return step_ == Step::receiving || tail_ ? kNever : timeout_.deadline(); }
    uint64_t buffered_bytes() const override { return reserved_bytes_; }
    /// Keeps a query running, so that it counts against the caller's quota until the leader has responded.
    bool detach() override {
        is_detached_ = true;
        std::string().swap(body_);  // no longer counts against the upload quota
        return leader_call_.is_active();
    }

    bool check_invariants() const override {
        CHECK_IMPLIES(needs_read_, step_ == Step::receiving);
        CHECK_IMPLIES(tail_.has_value(), step_ == Step::reading);
        CHECK_IMPLIES(step_ == Step::storing, has_sent_part_);
        CHECK_IMPLIES(step_ == Step::receiving || has_sent_part_, is_upload());
        CHECK_IMPLIES(has_begun_, tail_ && !is_upload());
        return true;
    }

private:
    enum class Step : uint8_t { receiving, queued, listing, storing, reading };

    bool is_upload() const { return operation_ == Operation::put_checkpoint; }
    void enter(Step step) {
        step_ = step;
        timeout_.restart(context_.clock.now());
    }

    std::optional<HttpError> parse_upto(std::string_view text) {
        if (text == "latest" && !is_upload()) return std::nullopt;

        uint64_t upto = 0;
        const char* end = std::from_chars(text.data(), text.data() + text.size(), upto).ptr;
        checkpoint_.upto = Lsn{upto};
        if (upto != 0 && end == text.data() + text.size()) return std::nullopt;
        return bad_request(fmt::format("invalid checkpoint `{}`: expected an LSN of at least 1{}", text.substr(0, 200),
                                       is_upload() ? "" : ", or `latest`"));
    }

    /// Reserves memory for the whole body, so that partial uploads cannot wait for each other.
    std::optional<HttpError> start_body(const io::HttpRequest& request) {
        if (!request.body_bytes || request.header("content-length").empty())
            return HttpError{411, error(Errc::bad_input, "a checkpoint upload requires a Content-Length header")};
        const uint64_t size = *request.body_bytes;
        if (size > kCheckpointBytesMax)
            return HttpError{413, error(Errc::bad_input, Reason::too_large,
                                        fmt::format("the checkpoint is too large: {} bytes, but the limit is {}", size,
                                                    kCheckpointBytesMax),
                                        "raftctl checkpoint put has no size limit")};

        const uint64_t bytes = size + std::min(3 * size, kPartCopiesBytes);
        if (const uint64_t limit = context_.quotas.limit(Resource::upload_bytes); bytes > limit)
            return HttpError{413, error(Errc::bad_input, Reason::too_large,
                                        fmt::format("the checkpoint is too large for this gateway's memory: {} bytes, "
                                                    "but the limit is {}",
                                                    size, limit - kPartCopiesBytes),
                                        "raise memory_bytes_max in gateway.toml, or use raftctl checkpoint put")};

        // This only tests the quota. The middleware charges buffered_bytes() before any other request runs.
        if (!Quotas::Usage(context_.quotas, usage_.caller()).try_add(Resource::upload_bytes, bytes))
            return quota_error(fmt::format("not enough free memory for a checkpoint of {} bytes", size),
                               "caller_buffer_bytes_max and memory_bytes_max");

        reserved_bytes_ = bytes;
        body_.reserve(size);
        step_ = Step::receiving;
        needs_read_ = true;
        return std::nullopt;
    }

    void request_list() {
        pb::Request request;
        request.mutable_checkpoints()->set_name(name_);
        leader_call_.start(request.SerializeAsString());
        enter(Step::listing);
    }

    /// Handles the leader's response, if there is one. Returns true if the request is finished.
    bool poll_leader(Instant now) {
        const auto response = leader_call_.take_response();
        if (!response && !timeout_.has_expired(now)) return false;
        if (is_detached_) return true;
        if (!response) return fail(leader_call_.give_up());

        if (response->error) {
            // An error fails the request, unless a part was refused because the list has changed since it was checked.
            // Checking the list again yields the exact status, or resumes an upload that the cluster has discarded.
            const bool is_outdated =
                response->error->code == Errc::conflict || response->error->code == Errc::not_found;
            if (response->error->reason == Reason::other_checkpoint) return respond_error(*response->error);
            if (step_ != Step::storing || !is_outdated) return fail(*response->error);
            ++refusals_;
            if (refusals_ > kPartRefusalsMax) return fail(*response->error);
            request_list();
            return false;
        }

        const pb::RetentionInfo* list = response->retention.get();
        if (list == nullptr) return fail(error(Errc::failed, "unexpected response from the leader"));
        if (is_upload()) return continue_upload(*list);
        return operation_ == Operation::list_checkpoints ? respond_list(*list) : start_download(*list);
    }

    bool respond_list(const pb::RetentionInfo& list) {
        view::Json entries = view::Json::array();
        for (const pb::CheckpointInfo& info : list.checkpoints())
            entries.add(checkpoint_json(client::decode_checkpoint(info)));
        return respond_json(view::Json::object().add("checkpoints", entries));
    }

    bool start_download(const pb::RetentionInfo& list) {
        const uint64_t upto = raw(checkpoint_.upto);
        const auto found = find_complete(list, upto);
        if (!found)
            return fail(error(Errc::not_found,
                              upto == 0 ? std::string("there is no complete checkpoint")
                                        : fmt::format("there is no complete checkpoint for LSN {}", upto),
                              "GET /v1/checkpoints lists all checkpoints"));
        checkpoint_ = *found;
        start_reading();
        return false;
    }

    /// Sends the first part that `list` shows to be missing. Returns true if the request is finished.
    bool continue_upload(const pb::RetentionInfo& list) {
        // The list may have this very checkpoint, complete or in part, from an earlier part or an earlier attempt.
        checkpoint_.received_bytes = 0;
        for (const pb::CheckpointInfo& info : list.checkpoints()) {
            const Checkpoint entry = client::decode_checkpoint(info);
            if (entry.upto == checkpoint_.upto && entry.size == checkpoint_.size && entry.sha256 == checkpoint_.sha256)
                checkpoint_ = entry;
        }

        // A complete upload is read back, because the members do not verify its hash.
        if (checkpoint_.is_complete) {
            start_reading();
            return false;
        }
        if (const auto refusal = check_upto(list, raw(checkpoint_.upto))) return respond_error(*refusal);

        pb::Request request;
        pb::CheckpointChunk& part = *request.mutable_put_checkpoint();
        part.set_name(name_);
        part.set_upto(raw(checkpoint_.upto));
        part.set_size(checkpoint_.size);
        part.set_sha256(std::string(as_text(ByteView(checkpoint_.sha256))));
        part.set_offset(std::min(checkpoint_.received_bytes, checkpoint_.size));
        part.set_data(body_.substr(part.offset(), client::checkpoint_part_bytes_max(context_.session.pool().limits())));
        leader_call_.start(request.SerializeAsString());
        has_sent_part_ = true;
        enter(Step::storing);
        return false;
    }

    void start_reading() {
        usage_.set(Resource::queries, 0);
        std::string().swap(body_);
        reserved_bytes_ = 0;
        enter(Step::reading);
    }

    /// Returns false if the request has to wait for memory.
    bool open_tail() {
        // A member may exceed the window by one entry, and the server may hold one part that it has not sent yet.
        const client::Limits& limits = context_.session.pool().limits();
        const uint64_t entry_bytes = std::max(limits.record_bytes_max, limits.batch_bytes_max);
        if (!usage_.acquire(Resource::download_bytes, kCheckpointWindowBytes + entry_bytes + limits.batch_bytes_max))
            return false;
        tail_ = open_caller_tail(context_.session, usage_,
                                 {.window_bytes = kCheckpointWindowBytes, .commands_from = Index{checkpoint_.id}});
        return true;
    }

    /// Hashes the parts that have arrived and, for a download, sends them. Returns true if the request is finished.
    bool read_parts(Instant now) {
        if (checkpoint_.size == 0) return finish({});
        if (!tail_ && !open_tail())
            return timeout_.has_expired(now) &&
                   fail(quota_error("timed out waiting for enough free memory to read the checkpoint",
                                    "caller_buffer_bytes_max and memory_bytes_max"));

        client::TailStream& tail = context_.session.tail(*tail_);
        client::StreamRecord entry[1];
        // A download sends its next part only after the client has accepted the previous one.
        while (!has_begun_ || context_.http.queued_bytes(id_) == 0) {
            if (tail.next(entry) == 0) return tail.has_ended() && fail(tail_error(tail));
            const std::string part = client::extract_checkpoint_part(checkpoint_, read_bytes_, entry[0].data);
            hasher_.add(as_bytes(part));
            read_bytes_ += part.size();
            // The last part is held back until the hash has been verified.
            if (read_bytes_ == checkpoint_.size) return finish(part);
            if (!is_upload() && !part.empty()) send(part);
        }
        return false;
    }

    static Error tail_error(const client::TailStream& tail) {
        if (!tail.failure()) return error(Errc::damaged, "the log ends before the last part of the checkpoint");
        if (tail.failure()->code != Errc::not_found) return *tail.failure();
        return error(Errc::unavailable, "the checkpoint was dropped while it was being read");
    }

    /// Sends `part`, preceded by the headers if it is the first part.
    void send(std::string_view part) {
        if (!has_begun_) send_headers();
        if (!part.empty()) context_.http.send_body(id_, part);
    }

    void send_headers() {
        has_begun_ = true;
        context_.http.begin_response(id_, {200,
                                           {{"Content-Type", "application/octet-stream"},
                                            {"Content-Length", std::to_string(checkpoint_.size)},
                                            {"X-Content-Type-Options", "nosniff"},
                                            {"Raftd-Upto", std::to_string(raw(checkpoint_.upto))},
                                            {"Raftd-Sha256", to_hex(checkpoint_.sha256)}}});
    }

    /// Verifies the hash and completes the response. Always returns true.
    bool finish(std::string_view last_part) {
        if (hasher_.finish() != checkpoint_.sha256) {
            const std::string message = fmt::format(
                "the stored checkpoint for LSN {} does not match its SHA-256, because another client uploaded "
                "different bytes under that hash",
                raw(checkpoint_.upto));
            const char* hint = "store a checkpoint for a later LSN";
            return is_upload() ? respond_error(error(Errc::conflict, message, hint))
                               : fail(error(Errc::damaged, message, hint));
        }

        if (is_upload()) return respond_json(checkpoint_json(checkpoint_));
        send(last_part);
        context_.http.end_response(id_);
        return true;
    }

    /// Ends the request without claiming that it had no effect if a part may have been stored. Always returns true.
    bool fail(const HttpError& http_error) {
        if (has_begun_) {
            context_.http.abort_response(id_);
            return true;
        }

        if (!has_sent_part_ || http_error.status == 403) return respond_error(http_error);
        return respond_error(
            error(Errc::unknown, proto::unknown_outcome(http_error.error).message, "repeat the request"));
    }
    bool fail(const Error& cause) { return fail(to_http_error(cause)); }

    const Operation operation_;
    const std::string name_;
    Quotas::Usage usage_;
    CallerCall leader_call_;
    Step step_ = Step::queued;
    client::LeaderTimeout timeout_;  // for the current step
    std::optional<HttpError> error_;
    Checkpoint checkpoint_;  // until the leader has responded, only what the request says; `upto` is 0 for `latest`
    Sha256Hasher hasher_;
    std::string body_;
    uint64_t reserved_bytes_ = 0, read_bytes_ = 0;
    uint32_t refusals_ = 0;
    std::optional<client::TailId> tail_;
    bool needs_read_ = false, has_sent_part_ = false, has_begun_ = false, is_detached_ = false;
};

}  // namespace

HandlerPtr make_checkpoint_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                   const io::HttpRequest& request, const std::string& caller) {
    return std::make_unique<CheckpointHandler>(context, id, parsed, request, caller);
}

}  // namespace raftd::gateway
