// Encodes and decodes the messages of the Kafka protocol (https://kafka.apache.org/protocol). A message lists its
// fields once, in a member function describe(), and a Codec uses that list in either direction and in either
// encoding. The flexible encoding (KIP-482) has lengths of variable size, and tagged fields at the end of each
// structure. The encoder writes no tagged fields, and the decoder skips them.
#pragma once

#include <algorithm>
#include <concepts>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/check.h"

namespace raftd::gateway::kafka {

/// Returns the first `bytes_max` bytes of `bytes`, with `?` in place of each byte that is not part of valid UTF-8.
/// Codec applies this to every string that it encodes, because some clients cannot decode any other response.
std::string to_kafka_string(std::string_view bytes, size_t bytes_max);

/// The error codes that the listener sends, with Kafka's names and numbers.
enum class ErrorCode : int16_t {
    none = 0,
    offset_out_of_range = 1,
    corrupt_message = 2,
    unknown_topic_or_partition = 3,
    leader_not_available = 5,
    not_leader_or_follower = 6,
    request_timed_out = 7,
    message_too_large = 10,
    offset_metadata_too_large = 12,
    coordinator_not_available = 15,
    not_coordinator = 16,
    invalid_topic = 17,
    not_enough_replicas = 19,
    invalid_required_acks = 21,
    illegal_generation = 22,
    inconsistent_group_protocol = 23,
    invalid_group_id = 24,
    unknown_member_id = 25,
    invalid_session_timeout = 26,
    rebalance_in_progress = 27,
    invalid_commit_offset_size = 28,
    topic_authorization_failed = 29,
    group_authorization_failed = 30,
    cluster_authorization_failed = 31,
    invalid_timestamp = 32,
    unsupported_sasl_mechanism = 33,
    illegal_sasl_state = 34,
    unsupported_version = 35,
    topic_already_exists = 36,
    invalid_partitions = 37,
    invalid_replication_factor = 38,
    invalid_replica_assignment = 39,
    invalid_config = 40,
    invalid_request = 42,
    unsupported_for_message_format = 43,
    policy_violation = 44,
    out_of_order_sequence_number = 45,
    transactional_id_authorization_failed = 53,
    security_disabled = 54,
    kafka_storage_error = 56,
    sasl_authentication_failed = 58,
    unknown_producer_id = 59,
    non_empty_group = 68,
    group_id_not_found = 69,
    fetch_session_id_not_found = 70,
    unsupported_compression_type = 76,
    member_id_required = 79,
    group_max_size_reached = 81,
    fenced_instance_id = 82,
    group_subscribed_to_topic = 86,
    invalid_record = 87,
    mismatched_endpoint_type = 114,
    unsupported_endpoint_type = 115,
};

/// An error code with an explanation, for the responses that can carry one.
struct Failure {
    ErrorCode code = ErrorCode::none;
    std::optional<std::string> message = {};
};

/// A byte string. Null is decoded as empty.
struct Bytes {
    std::string data = {};
    bool operator==(const Bytes&) const = default;
};
/// Like Bytes, but points into the decoded message instead of copying from it.
struct BytesView {
    std::string_view data = {};
};

/// An array that never has elements.
struct EmptyArray {};

/// The version of a message, and the encoding that the version uses.
struct Version {
    int16_t number = 0;
    bool is_flexible = false;
};

/// Transfers fields between C++ values and one version of an encoded message.
///
/// std::string and std::vector stand for strings and arrays, and std::optional makes them nullable. After a decoding
/// error, is_valid() stays false and further fields get empty values.
///
/// Invariants:
/// - A valid decoder is within its limits.
/// - An encoder counts nothing, so those limits do not apply to responses.
class Codec {
public:
    /// The most array elements and bytes in strings that a decoded request may have in total. These limits bound the
    /// memory of the decoded form.
    static constexpr uint64_t kElementsMax = 32'768, kStringBytesMax = 2u << 20;

    /// Returns a codec that decodes `input`, which must outlive the codec and any decoded BytesView.
    static Codec decoder(std::string_view input, Version version = {}) { return {input, nullptr, version}; }
    /// Like decoder(), but without kElementsMax and kStringBytesMax, which a response may exceed.
    static Codec response_decoder(std::string_view input, Version version) {
        Codec codec = decoder(input, version);
        codec.elements_max_ = UINT64_MAX;
        codec.string_bytes_max_ = UINT64_MAX;
        return codec;
    }
    /// Returns a codec that appends to `output`.
    static Codec encoder(std::string& output, Version version = {}) { return {{}, &output, version}; }

    /// Transfers fields that all supported versions have.
    template <class... Fields>
    void operator()(Fields&... fields) {
        (transfer(fields), ...);
    }
    /// Transfers fields that exist from version `first` on.
    template <class... Fields>
    void since(int first, Fields&... fields) {
        if (version_.number >= first) (transfer(fields), ...);
    }
    /// Transfers fields that exist up to and including version `last`.
    template <class... Fields>
    void until(int last, Fields&... fields) {
        if (version_.number <= last) (transfer(fields), ...);
    }
    /// Encodes `value` from version `first` on. The decoder reads the field and discards it.
    template <class Field>
    void constant(int first, Field value) {
        since(first, value);
    }
    /// Like constant(), but for a field that exists up to and including version `last`.
    template <class Field>
    void constant_until(int last, Field value) {
        until(last, value);
    }
    /// Transfers an array of structures that each have a single field.
    template <class Field>
    void wrapped(std::optional<std::vector<Field>>& array) {
        if (!transfer_nullable_length(array)) return;
        for (Field& field : *array) {
            transfer(field);
            tagged_fields();
        }
    }
    /// Encodes the length of an array whose elements the caller encodes one by one.
    void start_array(size_t length) { transfer_length(static_cast<int64_t>(length)); }
    /// Transfers a list of tagged fields. The codec calls this itself at the end of each structure. Does nothing in the
    /// classic encoding.
    void tagged_fields() {
        if (version_.is_flexible) transfer_tags();
    }
    /// Like tagged_fields(), but in either encoding. Headers mix the two.
    void transfer_tags();

    bool is_flexible() const { return version_.is_flexible; }
    bool is_valid() const { return is_valid_; }
    /// Returns the input that has not been decoded yet.
    std::string_view remaining() const { return input_; }
    /// Returns the number of array elements decoded so far.
    uint64_t element_count() const { return element_count_; }
    /// Returns the total size of the strings decoded so far.
    uint64_t string_bytes() const { return string_bytes_; }
    /// Returns the total size of the Bytes fields decoded so far.
    uint64_t copied_bytes() const { return copied_bytes_; }

private:
    Codec(std::string_view input, std::string* output, Version version)
        : input_(input), output_(output), version_(version) {}

    bool check_invariants() const;
    uint64_t transfer_integer(uint64_t value, size_t bytes);
    int64_t transfer_varint(int64_t value);
    std::string_view transfer_raw(std::string_view bytes, int64_t length);
    template <class Classic>
    int64_t transfer_size(int64_t size);
    int64_t transfer_length(int64_t length);
    bool transfer_string(std::string& text, bool is_null);
    /// Transfers the length of `array`, and resizes the array to match. Returns false if the array is null.
    template <class Element>
    bool transfer_nullable_length(std::optional<std::vector<Element>>& array) {
        const int64_t length = transfer_length(array ? std::ssize(*array) : -1);
        if (length < 0) return false;
        if (!array) array.emplace();
        array->resize(static_cast<size_t>(length));
        return true;
    }

    template <class Integer>
    requires std::integral<Integer> || std::is_enum_v<Integer>
    void transfer(Integer& value) {
        value = static_cast<Integer>(transfer_integer(static_cast<uint64_t>(value), sizeof value));
    }
    void transfer(std::string& text) { transfer_string(text, false); }
    void transfer(std::optional<std::string>& text);
    void transfer(Bytes& bytes);
    void transfer(BytesView& bytes);
    void transfer(EmptyArray&) { is_valid_ &= transfer_length(0) <= 0; }
    template <class Element>
    void transfer(std::vector<Element>& array) {
        array.resize(static_cast<size_t>(std::max<int64_t>(transfer_length(std::ssize(array)), 0)));
        for (Element& element : array) transfer(element);
    }
    template <class Element>
    void transfer(std::optional<std::vector<Element>>& array) {
        if (!transfer_nullable_length(array)) return;
        for (Element& element : *array) transfer(element);
    }
    template <class Message>
    requires requires(Message& message, Codec& codec) { message.describe(codec); }
    void transfer(Message& message) {
        message.describe(*this);
        DCHECK(check_invariants());
        tagged_fields();
    }

    std::string_view input_;
    std::string* output_;  // null in a decoder
    Version version_;
    bool is_valid_ = true;
    uint64_t elements_max_ = kElementsMax, string_bytes_max_ = kStringBytesMax;
    uint64_t element_count_ = 0, string_bytes_ = 0, copied_bytes_ = 0;
};

/// Overwrites the four bytes at `offset` with `value` in network byte order.
void patch_int32(std::string& bytes, size_t offset, uint64_t value);

}  // namespace raftd::gateway::kafka
