#include "raft/recording.h"

#include <deque>

#include "base/checksum.h"
#include "base/codec.h"
#include "raft/state.h"

namespace raftd::raft {

namespace {
// Change this tag whenever the serialized layout changes. The size of the state is mixed in to detect other
// incompatible builds.
constexpr uint64_t kLayoutTag = 0x7261'6674'6262'0006u ^ (uint64_t{sizeof(Core::State)} << 16);

template <class T>
struct IsVector : std::false_type {};
template <class T>
struct IsVector<std::vector<T>> : std::true_type {};
template <class T>
struct IsRing : std::false_type {};
template <class T>
struct IsRing<Ring<T>> : std::true_type {};
template <class T>
struct IsOptional : std::false_type {};
template <class T>
struct IsOptional<std::optional<T>> : std::true_type {};
template <class T>
struct IsVariant : std::false_type {};
template <class... T>
struct IsVariant<std::variant<T...>> : std::true_type {};

/// Serializes values field by field. A type without serialize() or a special case is copied bytewise.
class Serializer {
public:
    template <class... T>
    void operator()(T&... values) {
        (process(values), ...);
    }
    /// Writes the bytes of `value` with the padding zeroed, so that equal values produce equal bytes.
    template <class T>
    void write_raw(T value) {
#if defined(__GNUC__) && !defined(__clang__)
        __builtin_clear_padding(&value);
#endif
        out.put(value);
    }
    ByteWriter out;

private:
    template <class T>
    void process(T& value) {
        if constexpr (requires { value.serialize(*this); }) {
            value.serialize(*this);
        } else if constexpr (IsVector<T>::value || IsRing<T>::value) {
            out.put(uint64_t{value.size()});
            for (size_t at = 0; at < value.size(); ++at) process(value[at]);
        } else if constexpr (IsOptional<T>::value) {
            out.put(static_cast<uint8_t>(value.has_value()));
            if (value) process(*value);
        } else if constexpr (IsVariant<T>::value) {
            out.put(static_cast<uint8_t>(value.index()));
            std::visit([&](auto& alternative) { process(alternative); }, value);
        } else if constexpr (std::is_same_v<T, Configuration>) {
            (*this)(value.current, value.incoming, value.auto_leave);
        } else if constexpr (std::is_same_v<T, ConfigEntry>) {
            (*this)(value.index, value.members);
        } else if constexpr (std::is_same_v<T, std::pair<ReadId, Index>>) {
            (*this)(value.first, value.second);
        } else if constexpr (std::is_same_v<T, Random>) {
            // The generator is saved too, so that a replay draws the same election timeouts.
            out.put(value.state());
        } else {
            write_raw(value);
        }
    }
};

class Deserializer {
public:
    explicit Deserializer(ByteView bytes) : in(bytes) {}
    template <class... T>
    void operator()(T&... values) {
        (process(values), ...);
    }
    ByteReader in;

private:
    /// Reads `value` from the input, in the encoding for its type.
    template <class T>
    void process(T& value) {
        if constexpr (requires { value.serialize(*this); }) {
            value.serialize(*this);
        } else if constexpr (IsVector<T>::value || IsRing<T>::value) {
            value.clear();
            // Each element consumes at least one byte, so the input size bounds the loop even if the count is
            // corrupt.
            for (uint64_t left = in.get<uint64_t>(); left > 0 && in.ok(); --left) {
                std::remove_cvref_t<decltype(value[0])> element{};
                process(element);
                value.push_back(std::move(element));
            }
        } else if constexpr (IsOptional<T>::value) {
            value.reset();
            if (in.get<uint8_t>() != 0) process(value.emplace(typename T::value_type{}));
        } else if constexpr (IsVariant<T>::value) {
            // A variant is stored as the number of its alternative, followed by that alternative.
            read_alternative(value, in.get<uint8_t>(), std::make_index_sequence<std::variant_size_v<T>>());
        } else if constexpr (std::is_same_v<T, Configuration>) {
            (*this)(value.current, value.incoming, value.auto_leave);
        } else if constexpr (std::is_same_v<T, ConfigEntry>) {
            (*this)(value.index, value.members);
        } else if constexpr (std::is_same_v<T, std::pair<ReadId, Index>>) {
            (*this)(value.first, value.second);
        } else if constexpr (std::is_same_v<T, Random>) {
            value = Random(in.get<uint64_t>());
        } else {
            value = in.get<T>();
        }
    }
    template <class Variant, size_t... At>
    void read_alternative(Variant& value, size_t index, std::index_sequence<At...>) {
        ((index == At ? process(value.template emplace<At>()) : void()), ...);
    }
};

template <class Archive>
void serialize(Archive& archive, Core::State& state) {
    archive(state.options, state.self, state.random, state.now, state.health, state.boot, state.hard, state.hard_dirty,
            state.hard_write, state.log, state.commit, state.durable, state.role, state.last_write, state.durable_write,
            state.pending_writes, state.written_upto, state.unchanged_upto, state.term_leader, state.promised_match,
            state.removed_at_index, state.is_vote_needed, state.ineligible_peers, state.contacted_peers,
            state.deferred_to, state.readers_waiting, state.is_advancing, state.read_counter, state.fetch_counter,
            state.forwarded_reads, state.outbox, state.pending_ack, state.reset, state.install, state.in_doubt_after,
            state.diverged, state.transfer_result, state.reads_done, state.reads_failed, state.reported_role,
            state.reported_config_version, state.checks_invariants);
}

/// Appends a checksum of the bytes in `out` and returns the finished record.
std::vector<std::byte> append_checksum(ByteWriter& out) {
    out.put(checksum(out.view()));
    return out.take();
}
std::optional<ByteView> verify_and_unwrap(ByteView bytes) {
    if (bytes.size() < 2 * sizeof(uint64_t)) return std::nullopt;

    const ByteView content = bytes.first(bytes.size() - sizeof(uint64_t));
    ByteReader trailer(bytes.last(sizeof(uint64_t))), layout(content);
    if (trailer.get<uint64_t>() != checksum(content) || layout.get<uint64_t>() != kLayoutTag) return std::nullopt;
    return content.subspan(sizeof(uint64_t));
}
}  // namespace

std::vector<std::byte> save_core(const Core& core) {
    Core::State copy = core.state();
    Serializer serializer;
    serializer.out.put(kLayoutTag);
    serialize(serializer, copy);
    return append_checksum(serializer.out);
}

std::optional<Core> load_core(ByteView bytes) {
    const std::optional<ByteView> content = verify_and_unwrap(bytes);
    if (!content) return std::nullopt;

    auto state = std::make_unique<Core::State>(Options{});
    Deserializer deserializer(*content);
    serialize(deserializer, *state);
    if (!deserializer.in.is_at_end()) return std::nullopt;
    return Core(std::move(state));
}

// --- events

namespace {
void put_entries(Serializer& serializer, std::span<const EntryMeta> entries) {
    serializer.out.put(uint64_t{entries.size()});
    for (const EntryMeta& entry : entries) {
        serializer.out.put(entry.id);
        serializer.out.put(entry.bytes);
        serializer.out.put(static_cast<uint8_t>(entry.is_continued));
        serializer.out.put(static_cast<uint8_t>(entry.membership != nullptr));
        if (entry.membership == nullptr) continue;
        Configuration members = *entry.membership;
        serializer(members);
    }
}
void put_payload(Serializer& serializer, const ev::Propose& payload) { put_entries(serializer, payload.entries); }
void put_payload(Serializer& serializer, const ev::ProposeMembership& payload) {
    Configuration target = payload.target;
    serializer(target);
}
void put_payload(Serializer& serializer, const ev::Message& payload) {
    msg::Any message = payload.message;
    serializer.out.put(payload.from);
    serializer(message);
    put_entries(serializer, payload.entries);
}
void put_payload(Serializer& serializer, const ev::SnapshotInstalled& payload) {
    Configuration members = payload.members;
    serializer.out.put(payload.last_included);
    serializer(members);
    serializer.out.put(payload.max_member_id);
}
void put_payload(Serializer& serializer, const ev::Repaired& payload) {
    std::vector<TermRun> runs(payload.runs.begin(), payload.runs.end());
    std::vector<ConfigEntry> configs(payload.configs.begin(), payload.configs.end());
    serializer.out.put(payload.first);
    serializer.out.put(payload.last);
    serializer(runs, configs);
}
template <class What>
requires(std::is_trivially_copyable_v<What> &&
         !std::is_same_v<What, ev::Repaired>) void put_payload(Serializer& serializer, const What& payload) {
    serializer.out.put(payload);
}
}  // namespace

std::vector<std::byte> encode_event(const Event& event) {
    Serializer serializer;
    serializer.out.put(kLayoutTag);
    serializer.out.put(event.now);
    serializer.out.put(static_cast<uint8_t>(event.payload.index()));
    std::visit([&](const auto& payload) { put_payload(serializer, payload); }, event.payload);
    return append_checksum(serializer.out);
}

struct RecordedEvent::Impl {
    Event event;
    std::vector<EntryMeta> entries;
    std::deque<Configuration> memberships;  // a deque keeps pointers to its elements valid
    std::vector<TermRun> runs;
    std::vector<ConfigEntry> configs;

    void get_entries(Deserializer& deserializer) {
        for (uint64_t left = deserializer.in.get<uint64_t>(); left > 0 && deserializer.in.ok(); --left) {
            EntryMeta entry;
            entry.id = deserializer.in.get<EntryId>();
            entry.bytes = deserializer.in.get<uint32_t>();
            entry.is_continued = deserializer.in.get<uint8_t>() != 0;
            if (deserializer.in.get<uint8_t>() != 0) {
                deserializer(memberships.emplace_back());
                entry.membership = &memberships.back();
            }
            entries.push_back(entry);
        }
    }
    void get_payload(Deserializer& deserializer, ev::Propose& payload) {
        get_entries(deserializer);
        payload.entries = entries;
    }
    void get_payload(Deserializer& deserializer, ev::ProposeMembership& payload) { deserializer(payload.target); }
    void get_payload(Deserializer& deserializer, ev::Message& payload) {
        payload.from = deserializer.in.get<NodeId>();
        deserializer(payload.message);
        get_entries(deserializer);
        payload.entries = entries;
    }
    void get_payload(Deserializer& deserializer, ev::SnapshotInstalled& payload) {
        payload.last_included = deserializer.in.get<EntryId>();
        deserializer(payload.members);
        payload.max_member_id = deserializer.in.get<NodeId>();
    }
    void get_payload(Deserializer& deserializer, ev::Repaired& payload) {
        payload.first = deserializer.in.get<Index>();
        payload.last = deserializer.in.get<Index>();
        deserializer(runs, configs);
        payload.runs = runs;
        payload.configs = configs;
    }
    template <class What>
    requires(std::is_trivially_copyable_v<What> &&
             !std::is_same_v<What, ev::Repaired>) void get_payload(Deserializer& deserializer, What& payload) {
        payload = deserializer.in.get<What>();
    }
    template <size_t... At>
    void get_alternative(Deserializer& deserializer, size_t index, std::index_sequence<At...>) {
        ((index == At ? get_payload(deserializer, event.payload.emplace<At>()) : void()), ...);
    }
};

std::optional<RecordedEvent> RecordedEvent::decode(ByteView bytes) {
    const std::optional<ByteView> content = verify_and_unwrap(bytes);
    if (!content) return std::nullopt;

    auto impl = std::make_unique<Impl>();
    Deserializer deserializer(*content);
    impl->event.now = deserializer.in.get<Instant>();
    impl->get_alternative(deserializer, deserializer.in.get<uint8_t>(),
                          std::make_index_sequence<std::variant_size_v<decltype(Event::payload)>>());
    if (!deserializer.in.is_at_end()) return std::nullopt;
    return RecordedEvent(std::move(impl));
}

RecordedEvent::RecordedEvent(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}
RecordedEvent::RecordedEvent(RecordedEvent&&) noexcept = default;
RecordedEvent& RecordedEvent::operator=(RecordedEvent&&) noexcept = default;
RecordedEvent::~RecordedEvent() = default;
const Event& RecordedEvent::event() const { return impl_->event; }

std::optional<Recording> Recording::parse(ByteView data) {
    ByteReader reader(data);
    if (reader.get<uint64_t>() != kMagic) return std::nullopt;

    Recording recording{reader.get_bytes(reader.get<uint64_t>()), {}};
    while (reader.ok() && !reader.is_at_end()) {
        const auto kind = reader.get<uint8_t>();
        const ByteView bytes = reader.get_bytes(reader.get<uint32_t>());
        recording.steps.push_back(kind == kCollect ? ByteView{} : bytes);
    }
    return reader.ok() ? std::optional(std::move(recording)) : std::nullopt;
}

}  // namespace raftd::raft
