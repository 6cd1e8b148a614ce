// Appends under a producer, epoch and sequence that somebody else keeps: for a program that appends for
// others and may end at any moment, while its clients go on with the same numbers elsewhere. Each batch is
// sent again until its fate is known or the time-out ends, and lands once. It never opens a producer, and so
// never fences one. Single-threaded, sans-io. Read next: client/appender.h, where a session keeps the numbers
// itself.
#pragma once

#include <map>

#include "client/batch.h"
#include "client/links.h"

namespace raftd::client {

class GivenAppends {
public:
    struct Number {
        uint64_t producer = 0;
        uint32_t epoch = 0;
        uint64_t sequence = 0;
    };
    /// Has connections of its own: a refusal would hold up what a session sends on the same one.
    GivenAppends(io::Network& network, const SessionOptions& options)
        : network_(network), options_(options), links_(network, options_) {}

    /// Its ticket; 0: the window is full, and nothing was taken.
    uint64_t submit(Batch batch, const Number& number, Instant now);
    /// An outcome, in no order. Refused with conflict: `observed` is the epoch now (fenced), the last
    /// sequence (out of order) or the next LSN (condition), see `refusal`. `repeated` is false if the
    /// batch may have been committed by an earlier attempt of this object.
    bool take(Appended& into);
    /// Stops retrying the batch and frees its share of the window. take() will not report the batch, which
    /// may still be committed. Requires: take() has been called until it returned false, and has not reported
    /// `ticket`.
    void cancel(uint64_t ticket);
    /// Returns the size of the batches in the window.
    uint64_t bytes() const { return bytes_; }
    size_t size() const { return open_.size(); }

    void handle(io::Event& event);
    /// Once a turn; returns when it needs the next one.
    Instant run(Instant now);

private:
    struct Open {
        Batch batch;
        Number number;
        Appended result;
        Instant until{};     // it is given up
        bool sent = false;   // on conn_
        bool alone = false;  // sent with none before it on its way, since a refusal
        bool maybe = false;  // an attempt may be in a log, or come into one
        Instant retry_at{INT64_MIN};
        std::shared_ptr<const Error> trouble;
    };
    using Place = std::map<uint64_t, Open>::iterator;

    void take_item(const proto::AppendDoneItem& item, NodeId leader, Instant now);
    void take_refusal(Place at, const proto::AppendDoneItem& item, Instant now);
    void put_off(Open& open, std::string why, Instant now);
    void refuse(Place at, Refusal refusal, Errc code, std::string why);
    void finish(Place at, Outcome outcome);
    bool follows_another(const Open& open) const;
    void lose(Instant now);
    void send(Links::Link& link, Instant now);
    void end_late(Instant now);

    io::Network& network_;
    const SessionOptions options_;
    Links links_;
    std::map<uint64_t, Open>
        open_;  // by ticket: those of a producer are sent in the order in which they came
    std::vector<Appended> finished_;
    uint64_t last_ticket_ = 0, bytes_ = 0;
    io::ConnId conn_ = io::kNoConn;
    std::vector<Slice> parts_;
};

}  // namespace raftd::client
