// Explains the refusals of an append that has key conditions or an ID, for Appender and SequencedAppender. The leader
// names the part that is at fault by its number (proto::AppendResponseItem::term), and these functions convert that
// number to a topic and a key. All functions are pure.
#pragma once

#include "client/batch.h"
#include "client/types.h"

namespace raftd::client {

/// A key condition of a batch. The pointer refers to the batch.
struct RefusedKey {
    uint32_t topic;  // an index in EncodedBatch::topics; 0 if the batch is not atomic
    const KeyVersion* condition;
};
/// Returns the key condition that the refusal `item` names, if there is one.
std::optional<RefusedKey> find_refused_key(const EncodedBatch& batch, const proto::AppendResponseItem& item);

/// Returns the error for the refusal `item` if the key conditions or the ID of `batch` have caused it, and adds the key
/// and its version to `receipt`. For an atomic append, AppendReceipt::refused_topic must already be set.
std::optional<Error> explain_checked_refusal(const EncodedBatch& batch, const proto::AppendResponseItem& item,
                                             AppendReceipt& receipt);

}  // namespace raftd::client
