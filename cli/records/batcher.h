// Groups the records of `raftctl append` into batches.
#pragma once

#include <string>
#include <vector>

#include "client/client.h"

namespace raftd::cli {

/// Accumulates records and submits them to a client as one batch. Records are copied, because the caller
/// reuses its input buffer.
class Batcher {
public:
    struct Options {
        uint32_t records_max = 0;      // the maximum records per batch; 0 applies only the cluster's size limit
        Duration linger{};             // how long a partial batch waits for more records
        Lsn expect{};                  // the log sequence number (LSN) that the first record must get; 0 for any
        uint64_t expect_position = 0;  // the position in the topic that the first record must get; 0 for any
    };
    Batcher(client::Client& client, Options options)
        : client_(client), options_(options), bytes_max_(client.cluster().limits.batch_bytes_max) {}

    /// Sends all later batches to `topic`. They are refused if that topic is deleted.
    void set_topic(TopicId topic) { topic_ = topic; }
    /// Removes the expected LSN or position.
    void clear_condition() {
        options_.expect = {};
        options_.expect_position = 0;
    }
    /// Returns true if `record` does not fit in the current batch, in which case the caller must flush()
    /// first.
    bool is_full_for(ByteView record) const {
        if (record_ends_.empty()) return false;
        return bytes_.size() + record.size() + (record_ends_.size() + 1) * 4 > bytes_max_ || is_full();
    }
    /// Returns true if the current batch has reached Options::records_max.
    bool is_full() const { return options_.records_max != 0 && record_ends_.size() >= options_.records_max; }
    /// Copies `record` into the current batch. Check is_full_for() first.
    void add(ByteView record) {
        if (record_ends_.empty()) first_record_at_ = client_.now();
        bytes_ += as_text(record);
        record_ends_.push_back(bytes_.size());
    }
    /// Returns true if the current batch may wait for more records: it has not reached Options::records_max,
    /// and its first record is less than Options::linger old.
    bool can_linger() const {
        return options_.linger.ns > 0 && !is_full() && client_.now() < first_record_at_ + options_.linger;
    }
    /// Submits the current batch, if any, and returns true. If the client's send window is full, keeps the
    /// batch and returns false.
    bool flush() {
        if (record_ends_.empty()) return true;
        std::vector<std::string_view> records;
        records.reserve(record_ends_.size());
        size_t from = 0;
        for (size_t end : record_ends_) {
            records.push_back(std::string_view(bytes_).substr(from, end - from));
            from = end;
        }
        client::EncodedBatch batch = client::make_batch(records, options_.expect);
        batch.topic_id = topic_;
        batch.expected_position = options_.expect_position;
        if (client_.submit_batch(std::move(batch)) == 0) return false;
        clear_condition();
        bytes_.clear();
        record_ends_.clear();
        return true;
    }

private:
    client::Client& client_;
    Options options_;
    uint64_t bytes_max_;
    TopicId topic_ = 0;
    std::string bytes_;
    std::vector<size_t> record_ends_;
    Instant first_record_at_{};
};

}  // namespace raftd::cli
