// What members say to each other, as Truth sees it: promises, proofs of reads, which members are told that
// they were removed.
#include "proto/control.pb.h"
#include "proto/peer.h"
#include "sim/checks/describe_frame.h"
#include "sim/checks/invariant_checker.h"

namespace raftd::sim {

void InvariantChecker::on_sent(uint32_t from, uint32_t to, io::ConnClass, const proto::FrameHeader& header,
                               ByteView payload) {
    using proto::FrameType;
    if (from == 0 || from >= members_.size()) return;
    switch (static_cast<FrameType>(header.type)) {
        case FrameType::hello_reject: {
            pb::HelloReject reject;
            const ByteView message = proto::extract_message(payload);
            if (reject.ParseFromArray(message.data(), static_cast<int>(message.size())) &&
                reject.code() == pb::HelloReject::WRONG_CLUSTER)
                coverage_.hit(CoveragePoint::other_cluster_told);
            break;
        }
        case FrameType::append_entries: {
            proto::AppendEntries append;
            if (!proto::read_fixed(payload, append)) break;
            record_sent_term(from, Term{append.term});
            reads_.on_append_sent(from, Term{append.term}, append.round, kernel_.now());
            break;
        }
        case FrameType::append_ack: {
            proto::AppendAck response;
            if (!proto::read_fixed(payload, response)) break;
            check_not_stale(from);
            record_sent_term(from, Term{response.term});
            Member& member = members_[from];
            // Of the term before, sent in the very turn in which a new leader's message cut it off.
            if (Term{response.term} < member.term && response.match > member.truncated_to &&
                response.match <= member.last_before_turn)
                break;
            if (response.match >= member.chains.size())
                fail(from, "acknowledged entry " + std::to_string(response.match) + " in term " +
                               std::to_string(response.term) + ", and its log ends at " +
                               std::to_string(member.chains.size() - 1));
            if (response.match > member.acked_index)
                member.acked_index = response.match, member.acked_chain = member.chains[response.match];
            if (on_promise) on_promise(from, false);
            break;
        }
        case FrameType::append_reject: {
            proto::AppendReject reject;
            if (!proto::read_fixed(payload, reject)) break;
            record_sent_term(from, Term{reject.term});
            if (reject.reason == 0) coverage_.hit(CoveragePoint::append_refused);
            break;
        }
        case FrameType::request_vote: {
            proto::RequestVote vote;
            if (!proto::read_fixed(payload, vote) || (vote.flags & 1) != 0) break;
            check_not_stale(from);
            record_sent_term(from, Term{vote.term});
            record_sent_vote(from, Term{vote.term}, NodeId{from});
            if (on_promise) on_promise(from, true);
            break;
        }
        case FrameType::vote_response: {
            proto::VoteResponse vote;
            if (!proto::read_fixed(payload, vote)) break;
            if ((vote.flags & 2) == 0) check_removed(from, to, Index{vote.removed_at});
            if ((vote.flags & 1) != 0) break;
            record_sent_term(from, Term{vote.term});
            if ((vote.flags & 2) == 0) {
                coverage_.hit(CoveragePoint::vote_refused);
                break;
            }
            check_not_stale(from);
            record_sent_vote(from, Term{vote.term}, NodeId{to});
            if (on_promise) on_promise(from, true);
            break;
        }
        case FrameType::read_index_response: {
            proto::ReadIndexResponse response;
            if (!proto::read_fixed(payload, response) || response.ok == 0) break;
            auto confirms = [&](NodeId id) {
                return reads_.has_confirmed(from, Term{response.term}, static_cast<uint32_t>(raw(id)), to,
                                            response.id);
            };
            if (!has_quorum_at(from, confirms))
                fail(from, "confirmed a read of member " + std::to_string(to) +
                               " without a majority's replies to what it sent after the read came");
            break;
        }
        default: break;
    }
}

void InvariantChecker::on_peer_frame(uint32_t from, uint32_t to, const proto::FrameHeader& header,
                                     ByteView payload) {
    using proto::FrameType;
    switch (static_cast<FrameType>(header.type)) {
        case FrameType::append_ack: {
            proto::AppendAck response;
            if (proto::read_fixed(payload, response))
                reads_.on_append_response(to, from, Term{response.term}, response.round);
            break;
        }
        case FrameType::append_reject: {
            proto::AppendReject reject;
            if (proto::read_fixed(payload, reject))
                reads_.on_append_response(to, from, Term{reject.term}, reject.round);
            break;
        }
        case FrameType::read_index: {
            proto::ReadIndex request;
            if (proto::read_fixed(payload, request))
                reads_.on_read_request(to, from, request.id, kernel_.now());
            break;
        }
        default: break;
    }
}

void InvariantChecker::on_arrived(uint32_t from, uint32_t to, const proto::FrameHeader& header,
                                  ByteView payload) {
    if (from < members_.size() && to < members_.size()) on_peer_frame(from, to, header, payload);
    if (on_frame)
        on_frame(from, to, describe_frame(header, payload) + " #" + std::to_string(header.checksum));
}

}  // namespace raftd::sim
