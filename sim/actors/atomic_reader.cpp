#include "sim/actors/atomic_reader.h"

#include <algorithm>
#include <array>

#include "sim/actors/atomic_appends.h"

namespace raftd::sim {
namespace {

constexpr Duration kAtomicPoll = milliseconds(60), kAtomicReadMax = seconds(2);
constexpr uint64_t kAtomicLsnsMax = 60;  // most reads are short, so that their cost does not grow with the log
constexpr uint64_t kReadsPerProcess = 16;

}  // namespace

AtomicReader::AtomicReader(SimContext& context, Cluster& cluster, ClientOracle& oracle, uint32_t host, bool has_topics)
    : SimActor(context),
      cluster_(cluster),
      oracle_(oracle),
      client_(context.kernel, context.network, host),
      random_(context.kernel.random.next()),
      has_topics_(has_topics) {
    kernel_.schedule_in(kAtomicPoll, actor_, 0, 0);
}

void AtomicReader::fire(uint32_t, uint64_t) {
    kernel_.schedule_in(kAtomicPoll, actor_, 0, 0);
    if (!tail_) return open();

    client::TailStream& tail = client_.session().tail(*tail_);
    std::array<client::StreamRecord, 64> records;
    while (const size_t count = tail.next(records))
        for (const client::StreamRecord& record : std::span(records).first(count)) {
            if (options_.omits_deleted) {
                const Lsn next = last_ != Lsn{} ? last_ + 1 : as_lsn(*options_.from.number());
                oracle_.check_next_live(next, record.lsn, opened_at_.index, options_.linearizable);
            }
            oracle_.on_delivered(record);
            last_ = record.lsn;
            sum_ += amount_of(record.data);
        }

    if (!tail.has_ended() && kernel_.now() < deadline_) return;
    if (tail.has_ended() && !tail.failure()) {
        check_end();
        if (options_.from == From::first()) check_accounts();
    }
    client_.session().close_tail(*tail_);
    tail_.reset();
}

void AtomicReader::open() {
    // A new process learns the current members.
    if (reads_ % kReadsPerProcess == 0) client_.restart(cluster_.committed_addresses());
    ++reads_;

    opened_at_ = oracle_.commit_mark();
    const Lsn start = opened_at_.lsn_end - random_.below(std::min(kAtomicLsnsMax, raw(opened_at_.lsn_end)));
    if (has_topics_ && random_.chance(0.05))
        options_ = {.scope = std::string(kAccountPattern)};
    else if (has_topics_ && random_.chance(0.5))
        options_ = {.from = start, .scope = random_.chance(0.7) ? "*" : "t*"};
    else
        options_ = {.from = start, .with_topic_names = true, .allow_gaps = true, .omits_deleted = true};

    // A read that is not linearizable stops wherever its member happens to be.
    options_.linearizable = random_.chance(0.3);
    const std::vector<uint32_t> machines = cluster_.machines();
    if (!machines.empty()) options_.member = cluster_.member_name(machines[random_.below(machines.size())]);

    tail_ = client_.session().open_tail(options_);
    deadline_ = kernel_.now() + kAtomicReadMax;
    last_ = {};
    sum_ = 0;
}

bool AtomicReader::is_selected(Lsn lsn) const {
    const std::string& pattern = options_.scope.name();
    if (pattern.empty()) return true;
    const TopicId id = oracle_.topics().locate(lsn).topic;
    return id != kNoTopic && oracle_.topics().at(id).name.starts_with(pattern.substr(0, pattern.size() - 1));
}

bool AtomicReader::may_be_missing(Lsn lsn) const {
    const RetentionChecker* model = oracle_.retention();
    return model != nullptr && model->may_be_missing(lsn, model->committed());
}

void AtomicReader::check_end() const {
    const AtomicChecker::Append* append = cluster_.checker().atomic.find(last_);
    if (append == nullptr) return;

    for (Lsn lsn = last_ + 1; lsn < append->end_lsn(); ++lsn)
        if (is_selected(lsn) && !may_be_missing(lsn))
            fail_run("P16: a read of `{}` ended at LSN {}, but LSN {} is in the same atomic append",
                     options_.scope.name(), last_, lsn);
    coverage_.hit(CoveragePoint::atomic_ended_read);
}

void AtomicReader::check_accounts() const {
    Lsn newest{};  // of the records that were committed before the read began
    for (const auto& [id, topic] : oracle_.topics().all()) {
        if (topic.lsns.empty() || !is_selected(topic.lsns.front())) continue;
        for (const Lsn lsn : topic.lsns) {
            if (may_be_missing(lsn)) return;
            if (lsn < opened_at_.lsn_end) newest = std::max(newest, lsn);
        }
    }

    if (sum_ != 0) fail_run("P16: the balances of the accounts add up to {} at LSN {}", sum_, last_);
    if (options_.linearizable && last_ < newest) fail_run("a read of the accounts missed LSN {}", newest);
    coverage_.hit(CoveragePoint::atomic_accounts_balanced, last_ != Lsn{});
}

}  // namespace raftd::sim
