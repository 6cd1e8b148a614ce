// How `append` makes batches of records.
#pragma once

#include <string>
#include <vector>

#include "client/client.h"

namespace raftd::cli {

/// Records on their way into batches: the bytes are copied once, since the input's buffer is used again.
class Batcher {
public:
    struct Options {
        uint32_t records_max = 0;  // of one batch; 0: no limit but that of the cluster
        Duration linger{};         // how long a batch that isn't full waits for more
        Lsn expect{};              // of the first record; 0: any
    };
    Batcher(client::Client& client, Options options)
        : client_(client), options_(options), bytes_max_(client.cluster().limits.batch_bytes_max) {}

    /// No room for this record: flush() first.
    bool is_full_for(ByteView record) const {
        if (record_ends_.empty()) return false;
        return bytes_.size() + record.size() + (record_ends_.size() + 1) * 4 > bytes_max_ || is_full();
    }
    bool is_full() const { return options_.records_max != 0 && record_ends_.size() >= options_.records_max; }
    void add(ByteView record) {
        if (record_ends_.empty()) first_record_at_ = client_.now();
        bytes_ += as_text(record);
        record_ends_.push_back(bytes_.size());
    }
    /// A batch that isn't full may still wait for more.
    bool can_linger() const {
        return options_.linger.ns > 0 && !is_full() && client_.now() < first_record_at_ + options_.linger;
    }
    /// False when the window is full: nothing was submitted then.
    bool flush() {
        if (record_ends_.empty()) return true;
        std::vector<std::string_view> records;
        records.reserve(record_ends_.size());
        size_t from = 0;
        for (size_t end : record_ends_) {
            records.push_back(std::string_view(bytes_).substr(from, end - from));
            from = end;
        }
        if (client_.submit(records, options_.expect) == 0) return false;
        options_.expect = {};
        bytes_.clear();
        record_ends_.clear();
        return true;
    }

private:
    client::Client& client_;
    Options options_;
    uint64_t bytes_max_;
    std::string bytes_;
    std::vector<size_t> record_ends_;
    Instant first_record_at_{};
};

}  // namespace raftd::cli
