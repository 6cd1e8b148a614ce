// Client appends: admission, the check of what clients made (H16), proposing, and the answers. Outcomes
// (H10): once a batch is in this leader's log it is answered only `committed`, `repeated` or `unknown`; every
// other answer means that this attempt did nothing. A producer's batch is judged by the projected table (H8):
// a repetition waits for the first one's commit and gets its answer. Then a condition is checked, against the
// log's end with all that isn't committed (H12). Loop thread only. Read next: daemon/clients/producers.h,
// daemon/clients/deferred_refusals.h.
#pragma once

#include <deque>
#include <vector>

#include "base/histogram.h"
#include "daemon/clients/clients.h"
#include "daemon/clients/deferred_refusals.h"
#include "daemon/clients/producers.h"
#include "daemon/files/compaction.h"
#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"

namespace raftd::daemon {

class Appends final : public LogListener {
public:
    Appends(Context& context, Replica& replica, wal::Wal& wal, const Compaction& compaction, Peers& peers,
            Clients& clients, Producers& producers);

    /// An append frame; false when it isn't one (the connection is closed).
    bool frame(ClientConn& conn, const io::Frame& frame);
    /// Its client may not append.
    void deny(ClientConn& conn, uint32_t stream) { refuse(conn, stream, proto::AppendCode::denied, false); }
    /// Everything up to `upto` is committed.
    void committed(Index upto);
    void lost_leadership(Index index) override;
    void read_confirmed(ReadId read, Index) override { refusals_.read_confirmed(read); }
    void read_failed(ReadId read) override { refusals_.read_failed(read); }
    /// Takes refusals that waited, once what they rest on is known. Call after the above, before flush().
    void take_refusals();
    /// Sends one answer frame to each connection that has answers.
    void flush(NodeId leader);
    bool idle() const { return pending_.empty(); }
    /// Since the start: from taking a batch until it is committed, and from taking the first one of a turn
    /// until all of that turn are taken and can be written and sent.
    struct Times {
        Histogram<3> commits, turns;
    };
    const Times& times() const { return times_; }
    /// Why this leader takes no client's batch now, in one word; empty: it does, or doesn't lead.
    std::string_view refused_for() const;

private:
    struct PendingAppend {
        Index index;
        io::ConnId conn;
        uint32_t stream, bytes;
        uint64_t lsn_first, term, timestamp_ms;
        bool repeated;
        Instant taken{};
    };

    std::optional<proto::AppendCode> form_refused(const proto::Append& append, uint64_t body_bytes) const;
    std::optional<proto::AppendCode> leadership_refused(const ClientConn& conn, const proto::Append& append);
    proto::AppendCode or_under_way(proto::AppendCode code, const EntryHeader& draft);
    bool full(const ClientConn& conn, uint64_t more_bytes) const;
    bool disks_full() const;
    std::optional<proto::AppendCode> room_refused(const ClientConn& conn, uint64_t body_bytes) const;
    void admit(ClientConn& conn, const io::Frame& frame, const proto::Append& append, ByteView body);
    bool answer_older(ClientConn& conn, const io::Frame& frame, const EntryHeader& draft);
    void wait_for_first(ClientConn& conn, const io::Frame& frame, Index index);
    void refuse_later(ClientConn& conn, uint32_t stream, proto::AppendCode code, uint64_t value, Index rest);
    void wait(ClientConn& conn, const PendingAppend& pending);
    void look_for_room();
    uint64_t archive_room_of_majority() const;
    void place(ClientConn& conn, const io::Frame& frame, const proto::Append& append, ByteView body);
    void answer(ClientConn& conn, const proto::AppendDoneItem& item);
    void finish(const PendingAppend& pending, proto::AppendCode code);
    void refuse(ClientConn& conn, uint32_t stream, proto::AppendCode code, bool numbered);

    Context& context_;
    Replica& replica_;
    wal::Wal& wal_;
    const Compaction& compaction_;
    Peers& peers_;
    Clients& clients_;
    Producers& producers_;
    Refusals refusals_;
    std::deque<PendingAppend> pending_;  // in order of index
    Times times_;
    std::optional<Instant> first_placed_;                     // in this turn
    static constexpr uint64_t kRoomUnknown = UINT64_MAX - 1;  // enough for anything
    uint64_t majority_room_ = kRoomUnknown;                   // bytes, on the disks of a majority
    uint64_t majority_archive_room_ = kRoomUnknown;           // bytes, until a majority has archived more
    std::vector<io::ConnId> touched_;
};

}  // namespace raftd::daemon
