#include "daemon/tails/open_tail.h"

#include "base/key_scope.h"
#include "daemon/tails/key_tail.h"
#include "daemon/tails/log_tail.h"
#include "daemon/tails/pattern_tail.h"
#include "daemon/tails/sparse_log_tail.h"
#include "daemon/tails/topic_set_tail.h"
#include "daemon/tails/topic_tail.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {

using proto::TailCode;
using proto::TailFrom;

bool has_flag(const proto::TailOpen& open, uint32_t flag) { return (open.flags & flag) != 0; }

/// Returns true if the flags, the start and the limits of a request fit together.
bool is_valid(const proto::TailOpen& open) {
    // A set of topics is always linearizable, and has a start of its own for each topic.
    if (open.flags == (proto::kTailTopicSet | proto::kTailLinearizable))
        return open.from == TailFrom::first && open.to_lsn == 0 && open.max_lag_ms == 0;

    const uint32_t known_flags = proto::kTailFollow | proto::kTailLinearizable | proto::kTailTopic |
                                 proto::kTailPattern | proto::kTailSparse | proto::kTailKey;
    if ((open.flags & ~known_flags) != 0 || open.from > TailFrom::time_ms) return false;

    const bool has_topic = has_flag(open, proto::kTailTopic);
    const bool has_pattern = has_flag(open, proto::kTailPattern);
    const bool has_key = has_flag(open, proto::kTailKey);
    if (has_topic && has_pattern) return false;
    if (has_key && !has_pattern) return false;

    // A sparse tail covers a bounded range of the entire log.
    if (has_flag(open, proto::kTailSparse)) {
        if (has_topic || has_pattern || open.to_lsn == 0) return false;
        if (open.from == TailFrom::index || open.from == TailFrom::end) return false;
    }

    // A filtered tail cannot start at an entry, and a pattern has no count of its records.
    if (open.from == TailFrom::index && (has_topic || has_pattern)) return false;
    if (open.from == TailFrom::last_n && has_pattern && !has_key) return false;
    // A linearizable tail is never stale, so a limit on its lag is a mistake.
    if (open.max_lag_ms != 0 && has_flag(open, proto::kTailLinearizable)) return false;
    // LSNs, positions and indexes start at 1.
    const bool needs_value = open.from == TailFrom::lsn || open.from == TailFrom::index;
    return !needs_value || open.value != 0;
}

/// Returns a tail that has ended with `code`. It occupies its stream until the end of the turn, like any other.
std::shared_ptr<Tail> refuse(TailContext& shared, const TailRequest& request, TailCode code) {
    auto tail = std::make_shared<LogTail>(shared, request, 0);
    tail->end(code);
    return tail;
}

std::shared_ptr<Tail> open_log(TailContext& shared, ClientConn& conn, const TailRequest& request, ByteView bytes) {
    if (!is_valid(request.open)) return refuse(shared, request, TailCode::bad_request);
    if (shared.clients.authorize(conn, *conn.caller, Permission::read, Subject()))
        return refuse(shared, request, TailCode::denied);

    proto::TailOpenWithOptions open;
    const uint64_t options = proto::read_fixed(bytes, open) ? open.options : 0;
    if (has_flag(request.open, proto::kTailSparse))
        return std::make_shared<SparseLogTail>(shared, request, (options & proto::kTailTopicNames) != 0);
    return std::make_shared<LogTail>(shared, request, options);
}

std::shared_ptr<Tail> open_pattern(TailContext& shared, ClientConn& conn, const TailRequest& request, ByteView bytes) {
    proto::PatternTailOpen open;
    if (!proto::read_fixed(bytes, open)) return nullptr;

    const std::string_view text = as_text(bytes.first(open.request.open.size).subspan(sizeof open));
    const Result<Pattern> pattern = Pattern::parse(text);
    if (!is_valid(request.open) || !pattern || !text.ends_with('*'))
        return refuse(shared, request, TailCode::bad_request);

    if (shared.clients.authorize(conn, *conn.caller, Permission::read, Subject(pattern->text())))
        return refuse(shared, request, TailCode::denied);
    return std::make_shared<PatternTail>(shared, request, *pattern, open.accepted_loss, open.as_of);
}

std::shared_ptr<Tail> open_key(TailContext& shared, ClientConn& conn, const TailRequest& request, ByteView bytes) {
    proto::KeyTailOpen open;
    if (!proto::read_fixed(bytes, open)) return nullptr;
    const std::string_view rest = as_text(bytes.first(open.pattern.request.open.size).subspan(sizeof open));
    if (open.key_bytes > std::min(rest.size(), kReadKeyBytesMax)) return refuse(shared, request, TailCode::bad_request);

    const std::string_view text = rest.substr(open.key_bytes);
    KeySelection selection{.key = std::string(rest.substr(0, open.key_bytes)),
                           .is_one_topic = !text.ends_with('*'),
                           .is_bare_name = (open.pattern.request.options & proto::kTailBareName) != 0,
                           .topic = open.topic};
    const Result<Pattern> pattern = Pattern::parse(text);
    const bool has_stray_id = open.topic != kNoTopic && !selection.is_one_topic;
    if (!is_valid(request.open) || !pattern || has_stray_id) return refuse(shared, request, TailCode::bad_request);

    // The result depends only on the name, so it does not reveal whether a hidden topic exists.
    if (shared.clients.authorize(conn, *conn.caller, Permission::read, Subject(pattern->text())))
        return refuse(shared, request, TailCode::denied);
    return std::make_shared<KeyTail>(shared, request, *pattern, open.pattern, std::move(selection));
}

/// The tail authorizes the client when it seeks, because this member may not know the topic's name yet.
std::shared_ptr<Tail> open_topic(TailContext& shared, const TailRequest& request, ByteView bytes) {
    proto::TopicTailOpen open;
    if (!proto::read_fixed(bytes, open)) return nullptr;
    if (!is_valid(request.open)) return refuse(shared, request, TailCode::bad_request);
    return std::make_shared<TopicTail>(shared, request, open.topic, open.request.options);
}

/// The tail authorizes the client when it seeks, like a tail of one topic.
std::shared_ptr<Tail> open_set(TailContext& shared, const TailRequest& request, ByteView bytes) {
    proto::TailOpenWithOptions open;
    if (!proto::read_fixed(bytes, open)) return nullptr;
    const ByteView starts = bytes.first(open.open.size).subspan(sizeof open);
    if (starts.size() > proto::kTopicSetSizeMax * sizeof(proto::TopicStart)) return nullptr;

    // The topics must be in strict order of ID, because the tail finds them with a binary search.
    std::vector<TopicRead> reads;
    for (ByteReader reader(starts); !reader.is_at_end();) {
        const auto start = reader.get<proto::TopicStart>();
        if (!reader.ok() || start.position == Position{}) return nullptr;
        if (!reads.empty() && start.topic <= reads.back().id) return nullptr;
        reads.push_back({start.topic, start.position});
    }

    if (!is_valid(request.open)) return refuse(shared, request, TailCode::bad_request);
    return std::make_shared<TopicSetTail>(shared, request, std::move(reads));
}

}  // namespace

std::shared_ptr<Tail> open_tail(TailContext& shared, ClientConn& conn, const io::Frame& frame,
                                const proto::TailOpen& open, TailClaim claim) {
    const TailRequest request{{conn.id, frame.stream}, conn.caller, open, std::move(claim)};
    const ByteView bytes = frame.bytes.view();
    if (has_flag(open, proto::kTailTopicSet)) return open_set(shared, request, bytes);
    if (has_flag(open, proto::kTailTopic)) return open_topic(shared, request, bytes);
    if (has_flag(open, proto::kTailKey)) return open_key(shared, conn, request, bytes);
    if (has_flag(open, proto::kTailPattern)) return open_pattern(shared, conn, request, bytes);
    return open_log(shared, conn, request, bytes);
}

}  // namespace raftd::daemon
