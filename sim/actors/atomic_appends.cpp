#include "sim/actors/atomic_appends.h"

#include <algorithm>

#include "base/atomic_append.h"
#include "sim/actors/client.h"

namespace raftd::sim {
namespace {

constexpr uint64_t kPartRecordsMax = 4;
constexpr uint64_t kRecordOverheadMax = 100;  // a record's length and its metadata
constexpr uint64_t kLargeRecordBytesMax = 60'000;

/// Builds one atomic append, part by part.
class AtomicBuilder {
public:
    AtomicBuilder(Random& random, const ClientLoad& load, const ClientOracle& oracle, RecordId first)
        : random_(random), load_(load), oracle_(oracle), next_(first) {}

    AtomicSubmission make_transfer() {
        // A debit has an even size and its credit one byte more; see amount_of().
        const uint64_t bytes = 2 * random_.between(ClientOracle::kRecordBytesMin / 2, 40);
        for (const uint64_t size : {bytes, bytes + 1}) add_batch(account_name(random_.below(kAccounts)), {size});

        if (random_.chance(0.3)) add_condition(append_.parts.front().topic);
        if (random_.chance(0.1)) add_condition(account_name(random_.below(kAccounts)));
        return std::move(append_);
    }

    AtomicSubmission make_random() {
        append_.has_keys = load_.has_keys && random_.chance(0.9);
        const bool is_large = random_.chance(load_.atomic.large_share);

        // Leave room for two conditions, and for the overhead of each batch.
        const uint64_t room = load_.atomic.bytes_max - 2 * kEntryHeaderBytes;
        const uint64_t overhead = kEntryHeaderBytes + kPartRecordsMax * kRecordOverheadMax;
        const uint64_t batches_max = room / (overhead + kPartRecordsMax * ClientOracle::kRecordBytesMin);
        const uint64_t wanted = is_large && random_.chance(0.4) ? kAtomicBatchesMax : 4;
        const uint64_t batches = random_.between(is_large || load_.topics == 0 ? 2 : 1, std::min(wanted, batches_max));
        for (uint64_t i = 0; i < batches; ++i)
            add_batch(random_topic(), random_sizes(room / batches - overhead, is_large));

        if (load_.topics != 0) add_random_conditions();
        return std::move(append_);
    }

private:
    std::string random_topic() {
        return load_.topics == 0 || random_.chance(0.15) ? "" : random_topic_name(random_, load_.topics);
    }

    /// Returns the sizes of records that have at most `bytes_max` bytes in total.
    std::vector<uint64_t> random_sizes(uint64_t bytes_max, bool is_large) {
        std::vector<uint64_t> sizes(random_.between(1, kPartRecordsMax));
        const uint64_t usual_max = std::min<uint64_t>(load_.bytes_max, 200);
        const uint64_t high = std::min(bytes_max / sizes.size(), is_large ? kLargeRecordBytesMax : usual_max);
        const uint64_t low = std::max<uint64_t>(ClientOracle::kRecordBytesMin, is_large ? high / 2 : 0);
        for (uint64_t& size : sizes) size = random_.between(low, high);
        return sizes;
    }

    void add_random_conditions() {
        // A single batch is an atomic append only with a condition on another topic.
        const std::string written = append_.parts.back().topic;
        if (append_.parts.size() == 1) return add_condition(topic_name(written == topic_name(1) ? 2 : 1));

        if (random_.chance(0.03)) {
            append_.expected_lsn = oracle_.commit_mark().lsn_end;
            return;
        }
        if (!written.empty() && random_.chance(0.15)) add_condition(written);
        if (random_.chance(0.15)) add_condition(random_topic_name(random_, load_.topics));
    }

    void add_batch(const std::string& topic, const std::vector<uint64_t>& sizes) {
        std::vector<std::vector<std::byte>> records;
        std::vector<std::string> keys;
        for (const uint64_t size : sizes) {
            ClientOracle::encode(next_, records.emplace_back(size), load_.is_incompressible);
            if (append_.has_keys) keys.push_back(ClientOracle::encode_key(next_));
            ++next_.seq;
        }

        std::vector<ByteView> metadata;
        for (const std::string& item : keys) metadata.push_back(as_bytes(item));
        const std::vector<ByteView> views(records.begin(), records.end());
        append_.parts.push_back(client::EncodedBatch::encode(views, metadata));
        append_.parts.back().topic = topic;
    }

    /// A condition expects the topic's committed end, and therefore races with every append in flight.
    void add_condition(std::string topic) {
        const TopicId id = oracle_.topics().find(topic);
        client::EncodedBatch& condition = append_.parts.emplace_back();
        condition.topic = std::move(topic);
        condition.expected_position = id == kNoTopic ? Position{1} : oracle_.topics().at(id).next_position();
    }

    Random& random_;
    const ClientLoad& load_;
    const ClientOracle& oracle_;
    RecordId next_;
    AtomicSubmission append_;
};

}  // namespace

std::string account_name(uint64_t number) { return "a" + std::to_string(number); }

int64_t amount_of(ByteView record) {
    const auto amount = static_cast<int64_t>(record.size() / 2);
    return record.size() % 2 == 0 ? -amount : amount;
}

AtomicSubmission make_atomic_append(Random& random, const ClientLoad& load, const ClientOracle& oracle,
                                    RecordId first) {
    AtomicBuilder builder(random, load, oracle, first);
    return load.atomic.has_accounts && random.chance(0.4) ? builder.make_transfer() : builder.make_random();
}

}  // namespace raftd::sim
