// Groups the records of `raftctl append` into batches.
#pragma once

#include "cli/cluster/connect.h"
#include "view/record_decoder.h"

namespace raftd::cli {

/// Accumulates records and submits them to a client as one batch. Records are copied, because the caller
/// reuses its input buffer.
class Batcher {
public:
    struct Options {
        uint32_t records_max = 0;  // the maximum records per batch; 0 applies only the cluster's size limit
        Duration linger{};         // how long a partial batch waits for more records
        AppendOptions append{};    // the expected LSN or position applies only to the first batch
    };
    Batcher(ClusterConnection& connection, Options options)
        : connection_(connection),
          options_(std::move(options)),
          bytes_max_(connection.admin.cluster().limits.combined_bytes_max()) {}

    /// Sends all later batches to `topic`. They are refused if that topic is deleted.
    void set_topic(const Scope& topic) { options_.append.topic = topic; }
    /// Returns true if the expected LSN or position has been neither sent nor removed.
    bool has_condition() const { return options_.append.expected.has_value(); }
    /// Removes the expected LSN or position.
    void clear_condition() { options_.append.expected.reset(); }
    /// Returns true if `record` does not fit in the current batch, in which case the caller must flush()
    /// first.
    bool is_full_for(const DecodedRecord& record) const {
        if (batch_.size() == 0) return false;
        const uint64_t count = batch_.size() + 1, metadata_bytes = metadata_bytes_ + record.metadata.size();
        // A metadata block has a base time, and a length of up to 5 bytes for each record.
        const uint64_t block_bytes = metadata_bytes == 0 ? 0 : 8 + count * 5 + metadata_bytes;
        return payload_bytes_ + record.data.size() + count * 4 + block_bytes > bytes_max_ || is_full();
    }
    /// Returns true if the current batch has reached Options::records_max.
    bool is_full() const { return options_.records_max != 0 && batch_.size() >= options_.records_max; }
    /// Copies `record` into the current batch. Check is_full_for() first.
    void add(const DecodedRecord& record) {
        if (batch_.size() == 0) first_record_at_ = connection_.admin.now();
        client::Admin::add_record(batch_, record.data, record.metadata);
        payload_bytes_ += record.data.size();
        metadata_bytes_ += record.metadata.size();
    }
    /// Returns true if the current batch may wait for more records: it has not reached Options::records_max,
    /// and its first record is less than Options::linger old.
    bool can_linger() const {
        return options_.linger.ns > 0 && !is_full() && connection_.admin.now() < first_record_at_ + options_.linger;
    }
    /// Submits the current batch, if any, and returns true. If the client's send window is full, keeps the
    /// batch and returns false.
    bool flush() {
        if (batch_.size() == 0) return true;
        if (!connection_.client.submit(batch_, options_.append)) return false;

        clear_condition();
        batch_.clear();
        payload_bytes_ = metadata_bytes_ = 0;
        return true;
    }

private:
    ClusterConnection& connection_;
    Options options_;
    uint64_t bytes_max_;
    Batch batch_;
    uint64_t payload_bytes_ = 0, metadata_bytes_ = 0;
    Instant first_record_at_{};
};

}  // namespace raftd::cli
