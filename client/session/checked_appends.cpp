#include "client/session/checked_appends.h"

#include "client/session/append_response.h"

namespace raftd::client {
namespace {

using proto::AppendCode;

/// Returns the topic of the part that is at fault, or else a description that fits any topic of the append.
std::string describe_refused_topic(const EncodedBatch& batch, const AppendReceipt& receipt) {
    if (receipt.refused_topic && batch.is_atomic) return batch.topics[*receipt.refused_topic].describe();
    const std::string& name = batch.topic.empty() ? batch.topic_label : batch.topic;
    return name.empty() ? "the append's topic" : "topic " + name;
}

std::string describe_version(Lsn version) {
    return version == Lsn{} ? "0 (no value)" : "LSN " + std::to_string(raw(version));
}

}  // namespace

std::optional<RefusedKey> find_refused_key(const EncodedBatch& batch, const proto::AppendResponseItem& item) {
    if (item.term <= batch.draft_count) return std::nullopt;

    // The frame lists the conditions in this order. A batch has only one of the two kinds of lists.
    uint64_t index = item.term - batch.draft_count - 1;
    if (index < batch.key_conditions.size()) return RefusedKey{0, &batch.key_conditions[index]};
    for (uint32_t topic = 0; topic < batch.topics.size(); ++topic) {
        const std::vector<KeyVersion>& conditions = batch.topics[topic].key_conditions;
        if (index < conditions.size()) return RefusedKey{topic, &conditions[index]};
        index -= conditions.size();
    }
    return std::nullopt;
}

std::optional<Error> explain_checked_refusal(const EncodedBatch& batch, const proto::AppendResponseItem& item,
                                             AppendReceipt& receipt) {
    if (!batch.is_checked()) return std::nullopt;

    const std::optional<RefusedKey> key = find_refused_key(batch, item);
    const std::string topic = describe_refused_topic(batch, receipt);
    const std::string feature = batch.has_id ? "an append with an ID" : "a key condition";
    const Errc code = classify_append_code(item.code).errc;
    switch (item.code) {
        case AppendCode::key_changed:
            receipt.key_lsn = Lsn{item.lsn_first};
            if (!key) return error(code, "a key does not have the expected version");
            receipt.refused_key = key->condition->key;
            return error(code, "the version of " + key->condition->describe() + " in " + topic + " is " +
                                   describe_version(receipt.key_lsn) + ", not " +
                                   describe_version(key->condition->lsn));
        case AppendCode::id_reused:
            return error(code, "the ID was already used for different records",
                         "use a new ID for each append, and the same records for each retry");
        case AppendCode::topic_compacted:
            return error(code, topic + " is or was compacted, so it cannot remember the ID of an append",
                         "use a key condition instead of an ID");
        case AppendCode::indexing:
            if (item.lsn_first == 1)
                return error(code, feature + " needs the index of keys, which is turned off on the leader",
                             "remove index_keys = false under [log] from each member's raftd.toml");
            return error(code, feature + " needs the index of keys, which is not complete for " + topic,
                         "raftctl status");

        case AppendCode::denied:
            if (!key) return std::nullopt;
            return error(code, "the client certificate does not have the read permission for " + topic,
                         "a key condition needs the read permission");
        case AppendCode::needs_feature:
            return error(code, feature + " needs feature level 6, but the cluster has a lower one",
                         "raftctl feature raise");
        default: return std::nullopt;
    }
}

}  // namespace raftd::client
