// Strongly typed integers and other basic value types. Distinct types prevent mistakes such as passing a term
// where an index is expected. These types and functions have no shared state and can be used on any thread.
#pragma once

#include <chrono>
#include <compare>
#include <cstdint>
#include <iosfwd>
#include <optional>
#include <string>
#include <string_view>
#include <type_traits>

namespace raftd {

enum class Term : uint64_t {};     // Raft term; 0 before the first election
enum class Index : uint64_t {};    // number of a Raft log entry; the first entry is 1, 0 = genesis
enum class Lsn : uint64_t {};      // log sequence number of a record; consecutive from 1, 0 = none
enum class NodeId : uint64_t {};   // ID of a member; 0 = none
enum class WriteId : uint64_t {};  // sequence number of a log write; 0 = none
enum class ReadId : uint64_t {};   // ID of a linearizable read

/// Identifies a topic. An ID is never reused, even if the name is.
enum class TopicId : uint64_t {};
/// The TopicId of a record or cursor that belongs to no topic.
inline constexpr TopicId kNoTopic{};

/// The number of a record within a Scope; consecutive from 1, 0 = none. In the entire log, a record's position equals
/// its LSN. A topic numbers its own records.
enum class Position : uint64_t {};

/// Matches the strongly typed integers, which are enums based on uint64_t.
template <class E>
concept Tagged = std::is_enum_v<E> && std::is_same_v<std::underlying_type_t<E>, uint64_t>;

/// Returns the numeric value of a strongly typed integer.
template <Tagged E>
constexpr uint64_t raw(E value) {
    return static_cast<uint64_t>(value);
}
/// Returns the value that is `by` higher.
template <Tagged E>
constexpr E operator+(E value, uint64_t by) {
    return E{raw(value) + by};
}
/// Returns the value that is `by` lower. Requires by <= raw(value).
template <Tagged E>
constexpr E operator-(E value, uint64_t by) {
    return E{raw(value) - by};
}
/// Returns the distance from `b` to `a`. Requires b <= a.
template <Tagged E>
constexpr uint64_t operator-(E a, E b) {
    return raw(a) - raw(b);
}
/// Increments `value` and returns it.
template <Tagged E>
constexpr E& operator++(E& value) {
    value = value + 1;
    return value;
}
/// Writes `value` to `out` as a number.
template <class Char, class Traits, Tagged E>
std::basic_ostream<Char, Traits>& operator<<(std::basic_ostream<Char, Traits>& out, E value) {
    return out << raw(value);
}

/// Returns the position of the record `lsn` in the entire log.
constexpr Position as_position(Lsn lsn) { return Position{raw(lsn)}; }
/// Returns the LSN of the record at `position`, which must be a position in the entire log.
constexpr Lsn as_lsn(Position position) { return Lsn{raw(position)}; }

/// The records to which a read, a cursor or a condition refers: the entire log, one topic, or all topics that match a
/// pattern. A topic is selected by its name, its ID or both. With an ID, a scope never refers to a newer topic of the
/// same name. The records of a pattern are in log order and are numbered by their LSNs. Only reads and cursors accept a
/// pattern.
class Scope {
public:
    /// Selects the entire log.
    Scope() = default;
    /// Selects the topic `name`, which must have the ID `id` unless that is kNoTopic. The constructor is implicit, so a
    /// name can be passed wherever a Scope is expected. An empty name is invalid, and never selects the entire log.
    /// A name that ends with `*` is a pattern, which selects the topics whose names start with the rest of it.
    /// The pattern `NAME@*` instead selects the topic NAME and its partitions, and `NAME@0` only partition 0. If NAME
    /// has several partitions, reads, cursors, trims, deletions and appends with a key need one of these forms.
    template <class Name>
    requires std::is_convertible_v<const Name&, std::string_view> Scope(const Name& name, TopicId id = kNoTopic)
        : name_(std::string_view(name)),
          id_(id),
          is_topic_(!name_.ends_with('*')),
          is_partition_(name_.ends_with("@0")) {
        if (is_partition_) name_.resize(name_.size() - 2);
    }
    /// Selects the topic `id`, or the entire log if `id` is kNoTopic. Client accepts a topic only with its name.
    explicit Scope(TopicId id) : id_(id), is_topic_(id != kNoTopic) {}

    /// Returns true if the scope is one topic.
    [[nodiscard]] bool is_topic() const { return is_topic_; }
    /// Returns true if the scope is a pattern. The scope of a read by key always counts as one.
    [[nodiscard]] bool is_pattern() const { return !is_topic_ && !name_.empty(); }
    /// Returns true if the scope is the entire log.
    [[nodiscard]] bool is_log() const { return !is_topic_ && name_.empty(); }
    /// Returns true if the scope was written as `NAME@0`.
    [[nodiscard]] bool is_partition() const { return is_partition_; }
    /// Returns the topic's name without `@0`, or the pattern, or an empty string if the scope has neither.
    [[nodiscard]] const std::string& name() const { return name_; }
    /// Returns name() as it was written, with any `@0`.
    [[nodiscard]] std::string text() const { return is_partition_ ? name_ + "@0" : name_; }
    /// Returns `NAME@0` if the scope is the topic NAME, and otherwise the scope itself.
    [[nodiscard]] Scope as_partition() const {
        Scope partition = *this;
        partition.is_partition_ = is_topic_;
        return partition;
    }
    /// Returns the topic's ID, or kNoTopic if the scope has none.
    [[nodiscard]] TopicId id() const { return id_; }
    /// Returns the key if this is the scope that the library has derived from TailOptions::key.
    [[nodiscard]] const std::optional<std::string>& record_key() const { return record_key_; }
    /// Returns the word for a position in messages: "LSN" in the entire log, and "position" in a topic.
    [[nodiscard]] const char* unit() const { return is_topic_ ? "position" : "LSN"; }
    /// Returns the word for a position in JSON keys, HTTP parameters and flags: "lsn" or "position".
    [[nodiscard]] const char* key() const { return is_topic_ ? "position" : "lsn"; }
    /// Returns the word for the scope in messages: "log" or "topic".
    [[nodiscard]] const char* noun() const { return is_topic_ ? "topic" : "log"; }
    /// Returns the position in this scope of a record that has the LSN `lsn` and the position `in_topic` in its topic.
    [[nodiscard]] Position position_of(Lsn lsn, Position in_topic) const {
        return is_topic_ ? in_topic : as_position(lsn);
    }
    bool operator==(const Scope&) const = default;

private:
    friend Scope with_record_key(Scope scope, std::optional<std::string> key);

    std::string name_;
    TopicId id_ = kNoTopic;
    bool is_topic_ = false, is_partition_ = false;
    std::optional<std::string> record_key_;
};

/// Says where in the log or in a topic an operation applies. An Lsn and a Position convert to a Location implicitly.
/// An Lsn is accepted only for the entire log, and a Position only for a topic. Otherwise the operation fails with
/// `bad_input`. No record has the number 0.
class Location {
public:
    /// The form of a location. Each enumerator corresponds to the function with the same name.
    enum class Kind : uint8_t { lsn, position, first, end, last, time };

    /// Refers to the record with this LSN.
    Location(Lsn number) : Location(Kind::lsn, raw(number)) {}
    /// Refers to the record with this position in the topic of the operation.
    Location(Position number) : Location(Kind::position, raw(number)) {}
    /// Refers to the record with this LSN.
    static Location lsn(Lsn number) { return number; }
    /// Refers to the record whose LSN is `number`.
    static Location lsn(uint64_t number) { return Lsn{number}; }
    /// Refers to the record whose position in the topic of the operation is `number`.
    static Location position(uint64_t number) { return Position{number}; }
    /// Refers to the oldest record that has not been trimmed, or to the end if there is no such record.
    static Location first() { return {Kind::first, 0}; }
    /// Refers to the end, which is after the last record.
    static Location end() { return {Kind::end, 0}; }
    /// Refers to the record that is `count` records before the end, or to first() if there are fewer records.
    static Location last(uint64_t count) { return {Kind::last, count}; }
    /// Refers to the oldest available record that was appended at or after `at`, rounded down to a millisecond, or to
    /// the end if there is no such record. As the end of a range, it includes all records up to that millisecond.
    static Location time(std::chrono::system_clock::time_point at) {
        const int64_t ms = std::chrono::floor<std::chrono::milliseconds>(at).time_since_epoch().count();
        return unix_ms(ms < 0 ? 0 : static_cast<uint64_t>(ms));
    }
    /// Refers to the oldest available record that was appended at or after `ms` milliseconds since the Unix epoch.
    static Location unix_ms(uint64_t ms) { return {Kind::time, ms}; }

    /// Returns the form of the location.
    [[nodiscard]] Kind kind() const { return kind_; }
    /// Returns the position if the location was given as an LSN or a position, and otherwise std::nullopt.
    [[nodiscard]] std::optional<Position> number() const {
        return kind_ == Kind::lsn || kind_ == Kind::position ? std::optional(Position{value_}) : std::nullopt;
    }
    /// Returns the argument of last(), or std::nullopt if the location has another form.
    [[nodiscard]] std::optional<uint64_t> count() const { return value_if(Kind::last); }
    /// Returns the time of time() or unix_ms() in Unix milliseconds, or std::nullopt if the location has another form.
    [[nodiscard]] std::optional<uint64_t> time_ms() const { return value_if(Kind::time); }
    /// Returns true for end() and last(), whose meaning depends on when they are evaluated.
    [[nodiscard]] bool depends_on_end() const { return kind_ == Kind::end || kind_ == Kind::last; }
    /// Returns where a reader starts if it has waited for its topic to be created. All records of that topic are newer
    /// than the reader, so end() and last() become position 1.
    [[nodiscard]] Location in_new_topic() const { return depends_on_end() ? Location(Position{1}) : *this; }
    bool operator==(const Location&) const = default;

private:
    Location(Kind kind, uint64_t value) : kind_(kind), value_(value) {}
    std::optional<uint64_t> value_if(Kind kind) const { return kind_ == kind ? std::optional(value_) : std::nullopt; }

    Kind kind_;
    uint64_t value_;
};

/// Another name for Location that reads well as the start of a tail, as in `client.tail(From::first())`.
using From = Location;

/// The type of a log entry. Only batches consume LSNs. The values are persistent and must never change.
enum class EntryKind : uint8_t {
    batch = 1,   // records
    noop,        // no content; a leader appends one at the start of its term
    membership,  // a Configuration
    command,     // a request to change the cluster's state, such as a trim
};

/// The term and index of a log entry, which together identify the entry uniquely.
struct EntryId {
    Term term{};
    Index index{};
    auto operator<=>(const EntryId&) const = default;
};

/// Returns true if a log that ends at `a` is at least as up to date as a log that ends at `b` (thesis 3.6.1).
constexpr bool is_up_to_date(EntryId a, EntryId b) { return a.term != b.term ? a.term > b.term : a.index >= b.index; }

/// The state that a member must persist besides its log: currentTerm and votedFor in the Raft paper.
struct HardState {
    Term term{};
    NodeId vote{};
    bool operator==(const HardState&) const = default;
};

/// A run of consecutive entries with the same term. The run extends from `first` to the start of the next
/// run.
struct TermRun {
    Term term;
    Index first;
    bool operator==(const TermRun&) const = default;
};

/// A header of a record: a name and an optional value, both arbitrary bytes. Names may repeat within a record.
struct RecordHeader {
    std::string_view name;
    std::optional<std::string_view> value;
    bool operator==(const RecordHeader&) const = default;
};

/// A 128-bit ID of a cluster or of a member's data directory (its incarnation).
struct Uuid {
    uint64_t high = 0, low = 0;
    auto operator<=>(const Uuid&) const = default;
};
/// The ID of a cluster, as stored in cluster.toml.
using ClusterId = Uuid;
/// The ID of a member's data directory.
using Incarnation = Uuid;

/// Formats `id` as 32 lowercase hex digits.
std::string to_hex(Uuid id);
/// Parses exactly 32 lowercase hex digits. Returns std::nullopt for any other input.
std::optional<Uuid> parse_uuid(std::string_view text);

}  // namespace raftd
