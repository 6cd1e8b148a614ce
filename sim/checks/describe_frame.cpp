#include "sim/checks/describe_frame.h"

#include "base/format.h"
#include "proto/client.h"
#include "proto/peer.h"

namespace raftd::sim {
namespace {

std::string entry_id_text(uint64_t index, uint64_t term) { return fmt::format("{}@{}", index, term); }

template <class Fixed, class Text>
std::string describe_fixed(ByteView payload, Text&& text) {
    Fixed fixed;
    return proto::read_fixed(payload, fixed) ? text(fixed) : std::string("damaged");
}

std::string append_text(const proto::FrameHeader& header, ByteView payload) {
    return describe_fixed<proto::AppendRequest>(payload, [&](const auto& m) {
        return fmt::format("client-append #{} producer={}/{}:{} x{}{}", header.stream, m.draft.producer,
                           m.draft.producer_epoch, m.draft.sequence, m.draft.record_count,
                           (m.flags & proto::kAppendResume) != 0 ? " run" : "");
    });
}

std::string append_done_text(ByteView payload) {
    return describe_fixed<proto::AppendResponse>(payload, [&](const auto& m) {
        std::string text = "client-done";
        for (uint32_t i = 0; i < m.count; ++i) {
            proto::AppendResponseItem item;
            if (payload.size() < sizeof m + (i + 1) * sizeof item) break;
            std::memcpy(&item, payload.data() + sizeof m + i * sizeof item, sizeof item);
            text += fmt::format(" #{}={}@{}", item.stream, static_cast<uint32_t>(item.code), item.lsn_first);
        }
        return text;
    });
}

std::string snapshot_text(const proto::FrameHeader& header, ByteView payload) {
    using proto::FrameType;
    switch (static_cast<FrameType>(header.type)) {
        case FrameType::install_snapshot:
            return describe_fixed<proto::InstallSnapshot>(payload, [](const auto& m) {
                return fmt::format("snapshot-offer term={} at={}", m.term,
                                   entry_id_text(m.last_included_index, m.last_included_term));
            });
        case FrameType::file_request:
            return describe_fixed<proto::FileRequest>(payload, [](const auto& m) {
                return fmt::format("file-ask {} offset={}", std::string_view(m.name, strnlen(m.name, sizeof m.name)),
                                   m.offset);
            });
        case FrameType::file_chunk:
            return describe_fixed<proto::FileChunk>(payload, [](const auto& m) {
                return fmt::format("file-part code={} offset={} of={}", m.code, m.offset, m.file_bytes);
            });
        default: return "?";
    }
}

}  // namespace

std::string describe_frame(const proto::FrameHeader& header, ByteView payload) {
    using proto::FrameType;
    switch (static_cast<FrameType>(header.type)) {
        case FrameType::append_entries:
            return describe_fixed<proto::AppendEntries>(payload, [](const auto& m) {
                return fmt::format("append term={} prev={} last={} commit={} round={}", m.term,
                                   entry_id_text(m.prev_index, m.prev_term), m.last, m.commit, m.round);
            });
        case FrameType::append_ack:
            return describe_fixed<proto::AppendAck>(payload, [](const auto& m) {
                return fmt::format("append-ok term={} match={} round={}", m.term, m.match, m.round);
            });
        case FrameType::append_reject:
            return describe_fixed<proto::AppendReject>(payload, [](const auto& m) {
                return fmt::format("append-no term={} why={} hint={} last={} round={}", m.term, m.reason,
                                   entry_id_text(m.hint_index, m.hint_term), m.last, m.round);
            });

        case FrameType::request_vote:
            return describe_fixed<proto::RequestVote>(payload, [](const auto& m) {
                return fmt::format("{} term={} last={}", (m.flags & 1) != 0 ? "pre-vote" : "vote", m.term,
                                   entry_id_text(m.last_index, m.last_term));
            });
        case FrameType::vote_response:
            return describe_fixed<proto::VoteResponse>(payload, [](const auto& m) {
                return fmt::format("{}-{} term={}", (m.flags & 1) != 0 ? "pre-vote" : "vote",
                                   (m.flags & 2) != 0 ? "yes" : "no", m.term);
            });

        case FrameType::read_index: return "read-index";
        case FrameType::read_index_response: return "read-index-ok";
        case FrameType::timeout_now: return "timeout-now";
        case FrameType::install_snapshot:
        case FrameType::file_request:
        case FrameType::file_chunk: return snapshot_text(header, payload);

        case FrameType::hello: return "hello";
        case FrameType::hello_accept: return "hello-ok";
        case FrameType::hello_reject: return "hello-no";
        case FrameType::join_request: return "join";
        case FrameType::join_response: return "join-response";

        case FrameType::append: return append_text(header, payload);
        case FrameType::append_response: return append_done_text(payload);

        case FrameType::tail_open: return "tail-open";
        case FrameType::tail_data:
            return describe_fixed<proto::TailData>(payload, [](const auto& m) {
                return fmt::format("tail-data after={} commit={}", m.prev_index, m.commit_index);
            });
        case FrameType::tail_credit: return "tail-credit";
        case FrameType::tail_end:
            return describe_fixed<proto::TailEnd>(payload, [](const auto& m) {
                return fmt::format("tail-end code={} lsn={}", static_cast<uint32_t>(m.code), m.lsn);
            });
        case FrameType::tail_close: return "tail-close";

        case FrameType::progress: return "progress";
        case FrameType::request: return "request";
        case FrameType::response: return "answer";
    }
    return "type " + std::to_string(header.type);
}

}  // namespace raftd::sim
