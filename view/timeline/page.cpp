#include "view/timeline/page.h"

#include <array>
#include <map>
#include <utility>
#include <vector>

#include "view/text.h"
#include "view/timeline/page_html.h"

namespace raftd::view {
namespace {

constexpr size_t kDetailedExtentsMax = 30'000;

/// Writes JSON that is safe to embed in an HTML script element.
class ScriptJsonWriter {
public:
    explicit ScriptJsonWriter(std::string& out) : out_(out) {}
    ScriptJsonWriter& key(std::string_view name) {
        write_separator();
        write_string(name);
        out_ += ':';
        is_first_ = true;
        return *this;
    }
    ScriptJsonWriter& open(char bracket) {
        write_separator();
        out_ += bracket;
        is_first_ = true;
        return *this;
    }
    ScriptJsonWriter& close(char bracket) {
        out_ += bracket;
        is_first_ = false;
        return *this;
    }
    template <class... T>
    ScriptJsonWriter& write_values(const T&... values) {
        (write_value(values), ...);
        return *this;
    }

private:
    void write_separator() {
        if (!is_first_) out_ += ',';
        is_first_ = false;
    }
    void write_value(std::string_view value) {
        write_separator();
        write_string(value);
    }
    template <class Number>
    requires std::is_arithmetic_v<Number>
    void write_value(Number value) {
        write_separator();
        out_ += std::to_string(value);
    }
    void write_string(std::string_view text) {
        out_ += '"';
        for (const char c : text) {
            const auto byte = static_cast<unsigned char>(c);
            const bool is_special_in_json = byte < 0x20 || c == '"' || c == '\\';
            if (is_special_in_json || c == '<')
                append_hex(out_, "\\u00", byte);
            else
                out_ += c;
        }
        out_ += '"';
    }

    std::string& out_;
    bool is_first_ = true;
};

/// Encodes each number as the difference from the previous number, which keeps the page small.
class DeltaEncoder {
public:
    int64_t operator()(uint64_t value) {
        return static_cast<int64_t>(value) - static_cast<int64_t>(std::exchange(previous_, value));
    }

private:
    uint64_t previous_ = 0;
};

class PageDataWriter {
public:
    PageDataWriter(const Timeline& timeline, std::string& out) : timeline_(timeline), json_(out) {}

    void write(const PageInfo& info) {
        json_.open('{');
        json_.key("title").write_values(info.title);
        json_.key("description").write_values(info.description);
        json_.key("command").write_values(info.command);
        json_.key("steps").write_values(int{timeline_.uses_step_time});
        json_.key("end").write_values(to_us(timeline_.end));
        json_.key("messagesGone").write_values(timeline_.dropped_messages);

        json_.key("names").open('[');
        for (const std::string& name : timeline_.names) json_.write_values(name);
        json_.close(']');
        json_.key("genesis").write_values(timeline_.genesis);

        write_events();
        write_members();
        write_commits();
        write_messages();
        write_appends();
        json_.close('}');
    }

private:
    /// Converts to microseconds, truncating in the same way as a trace.
    static uint64_t to_us(Instant at) { return static_cast<uint64_t>(at.ns) / 1000; }
    static int64_t to_us_or_never(Instant at) { return at == kNever ? -1 : at.ns / 1000; }

    void write_events() {
        json_.key("events").open('[');
        for (const Timeline::Event& item : timeline_.events)
            json_.open('[')
                .write_values(to_us(item.at), static_cast<int>(item.kind), item.node, item.term, item.text, item.cause,
                              item.raw, item.scenario_line)
                .close(']');

        json_.close(']').key("faults").open('[');
        for (const Timeline::Fault& item : timeline_.faults)
            json_.open('[')
                .write_values(to_us(item.from), to_us_or_never(item.until), item.node, item.peer, item.text)
                .close(']');

        json_.close(']').key("commands").open('[');
        for (const Timeline::Command& item : timeline_.commands)
            json_.open('[').write_values(to_us(item.at), item.line, item.text).close(']');
        json_.close(']');
    }
    /// Writes the members' states, the terms in their logs and the extents of their logs, as arrays of numbers.
    void write_members() {
        json_.key("states").open('[');
        for (const Timeline::MemberState& item : timeline_.member_states)
            json_.write_values(to_us(item.at), item.node, static_cast<int>(item.role), item.term, item.leader);

        json_.close(']').key("terms").open('[');
        for (const Timeline::LogTerms& item : timeline_.terms) {
            json_.open('[').write_values(to_us(item.at), item.node, item.base);
            for (const TermRun& run : item.runs) json_.write_values(raw(run.first), raw(run.term));
            json_.close(']');
        }

        json_.close(']').key("extents").open('[');
        DeltaEncoder at;
        std::map<uint32_t, std::array<DeltaEncoder, 3>> encoders;
        std::map<uint32_t, Instant> written;
        size_t remaining = timeline_.extents.size();
        for (const Timeline::LogExtent& item : timeline_.extents) {
            --remaining;
            // Downsample the older part of a long run.
            if (remaining > kDetailedExtentsMax && item.at - written[item.node] < milliseconds(50)) continue;
            written[item.node] = item.at;
            auto& [last, durable, commit] = encoders[item.node];
            json_.write_values(at(to_us(item.at)), item.node, last(item.last), durable(item.durable),
                               commit(item.commit));
        }
        json_.close(']');
    }
    void write_commits() {
        json_.key("commits").open('[');
        DeltaEncoder at, last, records;
        for (const Timeline::Commit& item : timeline_.commits)
            json_.write_values(at(to_us(item.at)), item.leader, item.last - item.previous, last(item.last),
                               records(item.records), item.replica_mask, item.voters);
        json_.close(']');
    }
    /// Writes each message as a shared template, in which `#` replaces every number, and its delta-encoded
    /// numbers.
    void write_messages() {
        std::map<std::string, size_t> template_ids;
        std::vector<std::string> templates;
        std::map<size_t, std::vector<DeltaEncoder>> encoders;
        json_.key("messages").open('[');
        DeltaEncoder sent;
        for (const Timeline::Message& item : timeline_.messages) {
            std::string text;
            std::vector<uint64_t> numbers;
            for (size_t i = 0; i < item.text.size(); ++i) {
                const char c = item.text[i];
                if (c < '0' || c > '9') {
                    text += c;
                    continue;
                }
                if (i == 0 || item.text[i - 1] < '0' || item.text[i - 1] > '9') {
                    text += '#';
                    numbers.push_back(0);
                }
                numbers.back() = numbers.back() * 10 + static_cast<uint64_t>(c - '0');
            }

            const size_t template_id = template_ids.try_emplace(text, templates.size()).first->second;
            if (template_id == templates.size()) templates.push_back(text);
            std::vector<DeltaEncoder>& last = encoders[template_id];
            last.resize(numbers.size());

            json_.write_values(sent(to_us(item.sent_at)),
                               item.received_at == kNever ? -1 : (item.received_at - item.sent_at).ns / 1000, item.from,
                               item.to, template_id);
            for (size_t i = 0; i < numbers.size(); ++i) json_.write_values(last[i](numbers[i]));
        }

        json_.close(']').key("templates").open('[');
        for (const std::string& text : templates) json_.write_values(text);
        json_.close(']');
    }
    void write_appends() {
        json_.key("appends").open('[');
        DeltaEncoder from, first;
        for (const Timeline::Append& item : timeline_.appends)
            json_.write_values(from(to_us(item.from)), item.until == kNever ? -1 : (item.until - item.from).ns / 1000,
                               item.client, item.count, static_cast<int>(item.outcome), first(item.first_lsn));
        json_.close(']');
    }

    const Timeline& timeline_;
    ScriptJsonWriter json_;
};

}  // namespace

std::string render_timeline_page(const Timeline& timeline, const PageInfo& info) {
    constexpr std::string_view kPage = kRunPage, kPlaceholder = "{\"put\": \"here\"}";
    const size_t offset = kPage.find(kPlaceholder);
    std::string page(kPage.substr(0, offset));
    PageDataWriter(timeline, page).write(info);
    page += kPage.substr(offset + kPlaceholder.size());
    return page;
}

}  // namespace raftd::view
