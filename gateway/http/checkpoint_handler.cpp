// Lists, stores and serves checkpoints.
//
// An upload is buffered completely, because each part that is sent to the leader carries the SHA-256 of all data.
// The members never verify that hash, so the gateway does: an upload succeeds only after it has been read back, and a
// download sends its last part only if the hash matches.
#include "base/format.h"
#include "client/checkpoints.h"
#include "gateway/http/fiber_handler.h"
#include "proto/requests.h"

namespace raftd::gateway {
namespace {

/// The copies of the part that is in flight: the request, its frame and the connection's send buffer.
constexpr uint64_t kPartCopies = 3;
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

Result<client::CheckpointList> list_series(FiberHandler& handler, std::optional<Lsn> upto = {}) {
    const std::string name = handler.request.text("name");
    return client::list_checkpoints(handler, handler.request.has("name") ? std::optional(name) : std::nullopt, upto);
}

Served serve_list(FiberHandler& handler) {
    TRY(list, list_series(handler));
    view::Json entries = view::Json::array();
    for (const Checkpoint& checkpoint : list.checkpoints) entries.add(checkpoint_json(checkpoint));
    return handler.respond(view::Json::object().add("checkpoints", entries));
}

/// Passes the bytes of `checkpoint` to `write`, but the last part only after the hash has matched.
Served read_verified(FiberHandler& handler, const Checkpoint& checkpoint, const client::ByteSink& write) {
    if (checkpoint.size != 0 && !handler.reserve_transfer())
        return quota_error("timed out waiting for enough free memory to read the checkpoint",
                           "caller_buffer_bytes_max and memory_bytes_max");

    uint64_t read_bytes = 0;
    std::string last_part;
    const Result<void> read = client::download_verified(handler, checkpoint, [&](ByteView part) {
        read_bytes += part.size();
        if (read_bytes < checkpoint.size) return write(part);
        last_part = as_text(part);
        return Result<void>();
    });
    if (read) {
        TRY_VOID(write(as_bytes(last_part)));
        return {};
    }

    // If the hash of an upload does not match, another client has uploaded different bytes under that hash.
    const bool is_upload = handler.request.route->operation == Operation::put_checkpoint;
    if (is_upload && read_bytes == checkpoint.size)
        return error(Errc::conflict, read.error().message, read.error().hint);
    if (read.error().code != Errc::not_found) return read.error();
    return error(Errc::unavailable, "the checkpoint was dropped while it was being read");
}

boost::system::result<Checkpoint, HttpFailure> find_checkpoint(FiberHandler& handler) {
    const Lsn upto{parse_id(handler.request.path_param)};
    if (upto == Lsn{} && handler.request.path_param != "latest") return invalid_checkpoint_error(handler.request);
    TRY(list, list_series(handler, client::unless_zero(upto)));
    if (const Checkpoint* newest = client::newest_checkpoint(list.checkpoints)) return *newest;

    const std::string suffix = upto == Lsn{} ? "" : fmt::format(" for LSN {}", raw(upto));
    return error(Errc::not_found, "there is no complete checkpoint" + suffix,
                 "GET /v1/checkpoints lists all checkpoints");
}

/// `checkpoint` is kept for the second call, which follows a wait for memory.
Served serve_download(std::optional<Checkpoint>& checkpoint, FiberHandler& handler) {
    TRY(found, checkpoint ? *checkpoint : find_checkpoint(handler));
    checkpoint = found;

    io::Http& http = handler.context().http;
    const io::HttpResponse head{200,
                                {{"Content-Type", "application/octet-stream"},
                                 {"Content-Length", std::to_string(checkpoint->size)},
                                 {"X-Content-Type-Options", "nosniff"},
                                 {"Raftd-Upto", std::to_string(raw(checkpoint->upto))},
                                 {"Raftd-Sha256", to_hex(checkpoint->sha256)}}};
    uint64_t sent_bytes = 0;
    Served read = read_verified(handler, *checkpoint, [&](ByteView part) {
        if (sent_bytes == 0) http.begin_response(handler.id(), head);
        if (!part.empty()) http.send_body(handler.id(), as_text(part));
        sent_bytes += part.size();
        // The next part is read only after the client has accepted this one.
        return handler.wait_until(
            [&] { return sent_bytes == checkpoint->size || http.queued_bytes(handler.id()) == 0; });
    });

    if (!read && sent_bytes == 0) return read;
    if (read)
        http.end_response(handler.id());
    else
        http.abort_response(handler.id());
    return {};
}

/// Fails if the cluster cannot accept a checkpoint for `upto`.
Served check_upto(const client::CheckpointList& list, uint64_t upto) {
    const auto refusal = [&](Errc code, Reason reason, const std::string& cause) {
        return error(code, reason, fmt::format("cannot store a checkpoint for LSN {}: {}", upto, cause));
    };

    if (const Checkpoint* latest = client::newest_checkpoint(list.checkpoints);
        latest != nullptr && raw(latest->upto) >= upto)
        return HttpError{409, refusal(Errc::conflict, Reason::none,
                                      fmt::format("another checkpoint for LSN {} exists", raw(latest->upto)))};
    if (upto > list.log->last_lsn())
        return HttpError{416,
                         refusal(Errc::not_found, Reason::beyond_end,
                                 fmt::format("the checkpoint's LSN is beyond the end of the log; the last LSN is {}",
                                             list.log->last_lsn())),
                         {{"last_lsn", list.log->last_lsn()}}};
    // An application replays the records after its checkpoint, so none of them may be missing.
    if (upto + 1 < list.log->gapless_lsn())
        return HttpError{
            410,
            refusal(Errc::not_found, Reason::trimmed,
                    fmt::format("records after the checkpoint's LSN were trimmed; the log is complete from LSN {}",
                                list.log->gapless_lsn())),
            {{"first_lsn", list.log->first_lsn()}, {"gapless_lsn", list.log->gapless_lsn()}}};
    return {};
}

/// Receives the body of an upload, and then stores it. A slow client therefore occupies no stack.
class CheckpointUpload final : public RequestHandler {
public:
    CheckpointUpload(Context& context, io::HttpId id, const ParsedRequest& parsed, const io::HttpRequest& request,
                     const std::string& caller)
        : RequestHandler(context, id), request_(parsed), caller_(caller), received_(accept(request)) {}

    void on_body(io::HttpBodyChunk& chunk) override {
        if (chunk.parse_error != io::HttpParseError::none) received_ = body_error(chunk.parse_error);
        body_ += chunk.bytes;
        hasher_.add(as_bytes(chunk.bytes));
        needs_read_ = !chunk.is_last;
        if (!chunk.is_last) return;

        wanted_.size = body_.size();
        wanted_.sha256 = hasher_.finish();
        storage_.emplace(context_, id_, request_, caller_, [this](FiberHandler&) { return serve(); });
    }
    bool run(Instant now) override {
        if (!received_) return respond_error(received_.error());
        if (needs_read_) context_.http.read_body(id_);
        needs_read_ = false;
        return storage_ && storage_->run(now);
    }

    /// The server times out the body.
    Instant deadline() const override { return storage_ ? storage_->deadline() : kNever; }
    uint64_t buffered_bytes() const override { return reserved_bytes_; }
    bool detach() override {
        release_body();
        return storage_ && storage_->detach();
    }

private:
    /// Checks the request, and reserves memory for the whole body, so that partial uploads cannot wait for each other.
    Served accept(const io::HttpRequest& request) {
        wanted_.upto = Lsn{parse_id(request_.path_param)};
        if (wanted_.upto == Lsn{}) return invalid_checkpoint_error(request_);
        wanted_.name = request_.text("name");
        TRY_VOID(proto::check_checkpoint_name(wanted_.name));
        if (!request.body_bytes || request.header("content-length").empty())
            return HttpError{411, error(Errc::bad_input, "a checkpoint upload requires a Content-Length header")};

        // A checkpoint that leaves little memory is sent in smaller parts.
        const uint64_t size = *request.body_bytes, limit = context_.quotas.limit(Resource::upload_bytes);
        part_bytes_ = std::clamp((limit - std::min(limit, size)) / kPartCopies, client::kCheckpointPartBytesMin,
                                 client::choose_checkpoint_part_bytes(size));
        const uint64_t bytes = size + kPartCopies * std::min(size, part_bytes_);

        const auto too_large = [&](std::string_view where, uint64_t size_max, const char* hint) {
            const std::string message =
                fmt::format("the checkpoint is too large{}: {} bytes, but the limit is {}", where, size, size_max);
            return HttpError{413, error(Errc::bad_input, Reason::too_large, message, hint)};
        };
        if (size > kCheckpointBytesMax)
            return too_large("", kCheckpointBytesMax, "raftctl checkpoint put has no size limit");
        if (bytes > limit)
            return too_large(" for this gateway's memory", limit - kPartCopies * part_bytes_,
                             "raise memory_bytes_max in gateway.toml, or use raftctl checkpoint put");

        // This only tests the quota. The middleware charges buffered_bytes() before any other request runs.
        if (!Quotas::Usage(context_.quotas, caller_).try_add(Resource::upload_bytes, bytes))
            return quota_error(fmt::format("not enough free memory for a checkpoint of {} bytes", size),
                               "caller_buffer_bytes_max and memory_bytes_max");
        reserved_bytes_ = bytes;
        body_.reserve(size);
        return {};
    }

    Served serve() {
        Served stored = store(*storage_);
        if (stored || !may_have_stored_) return stored;

        // Only a final refusal may suggest that the request had no effect.
        const int status = stored.error().status;
        if (status == 403 || (status >= 409 && status <= 416)) return stored;
        return to_http_error(
            error(Errc::unknown, proto::unknown_outcome(stored.error().error).message, "repeat the request"));
    }

    /// A second call, which follows a wait for memory, only verifies.
    Served store(FiberHandler& handler) {
        for (uint32_t refusals = 0; wanted_.id == 0; ++refusals) {
            TRY(list, list_series(handler));
            const Checkpoint progress = list.find_progress(wanted_);
            if (!progress.is_complete) TRY_VOID(check_upto(list, raw(wanted_.upto)));

            may_have_stored_ |= !progress.is_complete;
            uint64_t offset = progress.received_bytes;
            const auto stored = client::send_checkpoint_parts(handler, progress, part_bytes_, [&](MutableBytes part) {
                offset += body_.copy(reinterpret_cast<char*>(part.data()), part.size(), offset);
                return Result<void>();
            });
            if (stored) {
                wanted_ = *stored;
                break;
            }

            // The list may have changed. Checking it again yields the exact status, or resumes a discarded upload.
            if (stored.error().code != Errc::conflict && stored.error().code != Errc::not_found) return stored.error();
            if (refusals == kPartRefusalsMax) return proto::unknown_outcome(stored.error());
        }

        release_body();
        TRY_VOID(read_verified(handler, wanted_, [](ByteView) { return Result<void>(); }));
        return handler.respond(checkpoint_json(wanted_));
    }

    void release_body() {
        std::string().swap(body_);
        reserved_bytes_ = 0;
    }

    const ParsedRequest request_;
    const std::string caller_;
    Checkpoint wanted_;  // has an ID once it is stored
    std::string body_;
    Sha256Hasher hasher_;
    uint64_t reserved_bytes_ = 0, part_bytes_ = 0;
    Served received_;  // the outcome of accept() and on_body()
    bool needs_read_ = true, may_have_stored_ = false;
    std::optional<FiberHandler> storage_;  // runs serve() once the body is complete
};

}  // namespace

HandlerPtr make_checkpoint_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                   const io::HttpRequest& request, const std::string& caller) {
    if (parsed.route->operation == Operation::put_checkpoint)
        return std::make_unique<CheckpointUpload>(context, id, parsed, request, caller);
    if (parsed.route->operation == Operation::list_checkpoints)
        return std::make_unique<FiberHandler>(context, id, parsed, caller, serve_list);
    return std::make_unique<FiberHandler>(context, id, parsed, caller,
                                          std::bind_front(serve_download, std::optional<Checkpoint>()));
}

}  // namespace raftd::gateway
