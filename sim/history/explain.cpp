#include "sim/history/explain.h"

#include <algorithm>

#include "base/format.h"

namespace raftd::sim {
namespace {

struct Line {
    Instant at{};
    std::string text, reason{};
};

std::string format_lines(const std::vector<Line>& lines, bool steps) {
    size_t width = 0;
    for (const Line& line : lines)
        if (line.text.size() <= 70) width = std::max(width, line.text.size());

    std::string out;
    for (const Line& line : lines) {
        out += steps ? fmt::format("{:5}  {}", line.at.ms(), line.text)
                     : fmt::format("{:13.6f}  {}", static_cast<double>(line.at.ns) / 1e9, line.text);
        if (!line.reason.empty()) out += std::string(width - std::min(width, line.text.size()) + 2, ' ') + line.reason;
        out += '\n';
    }
    return out;
}

using Kind = History::Kind;

/// Returns the events from the fault that preceded the last change of leadership up to the failure. Returns
/// all events if the run passed.
std::vector<Line> failure_summary(const History& history) {
    const auto& events = history.events;
    size_t first = 0;
    if (!events.empty() && events.back().kind == Kind::run_failed) {
        first = events.size() - 1;
        for (int leaders = 0; first > 0 && leaders < 2; --first) leaders += events[first - 1].kind == Kind::elected;
        const auto is_cause = [](Kind kind) {
            return kind == Kind::exited || kind == Kind::link_changed || kind == Kind::paused || kind == Kind::started;
        };
        while (first > 0 && !is_cause(events[first].kind)) --first;
    }

    std::vector<Line> lines;
    for (size_t i = first; i < events.size(); ++i) lines.push_back({events[i].at, events[i].text, events[i].cause});
    return lines;
}

class EntryTracer {
public:
    EntryTracer(const History& history, uint64_t index) : history_(history), index_(index) {}

    std::vector<Line> lines() {
        for (const History::LogExtent& extent : history_.extents) on_extent(extent);
        for (const History::Commit& commit : history_.commits) {
            if (index_ <= commit.previous || index_ > commit.last) continue;
            const std::vector<uint32_t> holders = members_in_mask(commit.replica_mask);
            add(commit.at, "the entry is committed: every future leader will have it",
                fmt::format("durable on {} ({} of {} voters)", join_member_names(holders), holders.size(),
                            commit.voters));
        }

        // These lines are added last so that, within one turn, the stable sort puts the cause before the
        // effect.
        lines_.insert(lines_.end(), commit_lines_.begin(), commit_lines_.end());
        std::ranges::stable_sort(lines_, {}, &Line::at);
        return std::move(lines_);
    }

private:
    void add(Instant at, std::string text, std::string reason = {}) {
        lines_.push_back({at, std::move(text), std::move(reason)});
    }
    void on_extent(const History::LogExtent& extent) {
        History::LogExtent& before = previous_[extent.node];
        const std::string name = join_member_names({extent.node});
        if (before.last < index_ && extent.last >= index_)
            add(extent.at, name + " appends the entry to its log", fmt::format("term {}", entry_term(extent)));
        if (before.last >= index_ && extent.last < index_)
            add(extent.at, name + " discards the entry", "it conflicts with the leader's log and was never committed");
        if (before.durable < index_ && extent.durable >= index_) add(extent.at, name + " syncs the entry to disk");
        if (before.commit < index_ && extent.commit >= index_)
            commit_lines_.push_back({extent.at, name + " learns that the entry is committed", {}});
        before = extent;
    }
    uint64_t entry_term(const History::LogExtent& extent) const {
        uint64_t term = 0;
        for (const History::LogTerms& terms : history_.terms) {
            if (terms.at > extent.at) break;
            if (terms.node != extent.node) continue;
            for (const TermRun& run : terms.runs)
                if (raw(run.first) <= index_) term = raw(run.term);
        }
        return term;
    }

    const History& history_;
    const uint64_t index_;
    std::map<uint32_t, History::LogExtent> previous_;
    std::vector<Line> lines_, commit_lines_;
};

}  // namespace

std::string explain(const History& history, std::optional<uint64_t> index) {
    if (!index) return format_lines(failure_summary(history), history.uses_step_time);
    const std::vector<Line> lines = EntryTracer(history, *index).lines();
    if (lines.empty()) return fmt::format("no member ever had entry {}\n", *index);
    return fmt::format("entry {}:\n{}", *index, format_lines(lines, history.uses_step_time));
}

}  // namespace raftd::sim
