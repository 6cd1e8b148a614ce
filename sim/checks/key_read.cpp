#include "sim/checks/key_read.h"

#include <algorithm>

#include "sim/checks/invariant_checker.h"

namespace raftd::sim {

KeyRead::KeyRead(const KeyHistory& history, Coverage& coverage, KeyReadRequest request, uint32_t host)
    : history_(history),
      model_(history.retention()),
      coverage_(coverage),
      request_(std::move(request)),
      opened_at_(model_.committed()),
      opened_end_(history.lsn_end()),
      opened_ms_(raw(model_.replayed().point().timestamp_ms)),
      table_(host),
      next_(as_lsn(request_.from.number().value_or(Position{1}))) {}

void KeyRead::on_record(Lsn lsn, bool is_continued, Lsn accepted_loss) {
    if (lsn < next_ || lsn > request_.to || lsn >= history_.lsn_end())
        fail("K3", fmt::format("returned LSN {} when its next LSN was {}", lsn, next_));

    if (request_.key) {
        if (select(lsn, lsn + 1).empty()) fail("K3", "returned the unrelated " + model_.describe(lsn));
        if (request_.is_linearizable && model_.is_dead(lsn, opened_at_)) fail("K3", "returned " + model_.describe(lsn));
        if (last_ == Lsn{} && request_.from.count()) check_start(lsn);
        pass(lsn, accepted_loss);
        table_.apply(model_.compaction(), lsn, opened_ms_);
        coverage_.hit(CoveragePoint::key_read_kept, lsn < model_.first_lsn(opened_at_));
    } else if (last_ != Lsn{} && history_.at(last_).append_first == history_.at(lsn).append_first) {
        if (!is_continued_ && is_whole(lsn))
            fail("K5", fmt::format("ended an append at {}, and continued it at LSN {}", model_.describe(last_), lsn));
        coverage_.hit(CoveragePoint::read_continued,
                      model_.compaction().at(last_).index != model_.compaction().at(lsn).index);
    }

    last_ = lsn;
    next_ = lsn + 1;
    is_continued_ = is_continued;
}

void KeyRead::on_complete(Lsn accepted_loss) {
    // A consumer would wait for the rest of the append, and a limited one would learn of a hidden topic.
    if (!request_.key && is_continued_ && is_whole(last_))
        fail("K6", fmt::format("ended at {}, which announces a further record", model_.describe(last_)));
    if (!request_.key || !request_.is_linearizable) return;

    pass(request_.to < opened_end_ ? request_.to + 1 : opened_end_, accepted_loss);
    coverage_.hit(request_.from.count() ? CoveragePoint::key_read_newest : CoveragePoint::key_read_history,
                  last_ != Lsn{});
}

void KeyRead::fail(std::string_view label, const std::string& problem) const {
    fail_run("{}: a read of `{}` with key `{}` (from={} last={} linearizable={}) that began after entry {} {}", label,
             request_.scope, request_.key.value_or("(none)"), request_.from.number().value_or(Position{}),
             request_.from.count().value_or(0), request_.is_linearizable, opened_at_, problem);
}

bool KeyRead::matches(const std::string& topic) const {
    const std::string_view scope = request_.scope;
    return scope.ends_with('*') ? topic.starts_with(scope.substr(0, scope.size() - 1)) : topic == scope;
}

bool KeyRead::is_required(Lsn lsn) const { return !model_.may_be_missing(lsn, model_.committed()); }

/// Returns true if the append of the record `lsn` has lost no record, so that none of its batches is compacted.
bool KeyRead::is_whole(Lsn lsn) const {
    const Lsn first = history_.at(lsn).append_first;
    for (Lsn at = first; at < history_.lsn_end() && history_.at(at).append_first == first; ++at)
        if (!is_required(at)) return false;
    return true;
}

/// Returns the records in [from, end) that have the key and a matching topic, whether or not they are live.
std::vector<Lsn> KeyRead::select(Lsn from, Lsn end) const {
    std::vector<Lsn> selected;
    for (const auto& [id, topic] : model_.topics().all()) {
        if (!matches(topic.name)) continue;
        const std::span<const Lsn> lsns = history_.records_of(id, *request_.key);
        for (auto lsn = std::ranges::lower_bound(lsns, from); lsn != lsns.end() && *lsn < end; ++lsn)
            selected.push_back(*lsn);
    }
    std::ranges::sort(selected);
    return selected;
}

/// Checks that a read of the last records may start with the record `first`.
void KeyRead::check_start(Lsn first) {
    const uint64_t wanted = *request_.from.count();
    const auto count_required = [this](Lsn from, Lsn end) {
        const auto is_counted = [this](Lsn lsn) { return is_required(lsn); };
        return static_cast<uint64_t>(std::ranges::count_if(select(from, end), is_counted));
    };

    if (select(first, history_.lsn_end()).size() < wanted && count_required(Lsn{1}, first) != 0)
        fail("K3", "started too late, at " + model_.describe(first));
    if (request_.is_linearizable && count_required(first, opened_end_) > wanted)
        fail("K3", "started too early, at " + model_.describe(first));
    next_ = first;
}

/// Checks that the read may omit the key's records from next_ up to `end`.
void KeyRead::pass(Lsn end, Lsn accepted_loss) {
    for (const Lsn lsn : select(next_, end)) {
        if (model_.topics().at(model_.topics().locate(lsn).topic).deleted_at != Index{}) continue;

        // A dead record does not count as lost if compaction could have removed it before it died.
        if (!model_.is_dead(lsn, model_.committed())) {
            if (!table_.skip(model_.compaction(), lsn, raw(model_.replayed().point().timestamp_ms)))
                fail("K3", "skipped " + model_.describe(lsn));
        } else if (lsn >= accepted_loss && model_.has_died_first(lsn)) {
            fail("K3", "did not report the loss of " + model_.describe(lsn));
        }
    }
}

}  // namespace raftd::sim
