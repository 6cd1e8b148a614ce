#include "daemon/keys/key_index.h"

#include <algorithm>
#include <cerrno>
#include <map>

#include "base/check.h"
#include "base/layout.h"

namespace raftd::daemon {
namespace {

/// The cost of hashing and storing a row, in the unit of ApplyResult::work.
constexpr uint64_t kKeyRowWork = 2;
/// Keeps a job short. A job ends once it has made this many lookups of one hash in one run, each of two blocks.
constexpr size_t kJobStepsMax = 128;

/// The runs that one job has opened.
class OpenRuns {
public:
    explicit OpenRuns(io::Files& files) : files_(files) {}
    /// Requires that `run` outlives this object.
    Result<std::vector<snapshot::KeyRow>> find(const snapshot::KeyRun& run, const snapshot::KeyQuery& query) {
        ++lookups_;
        return readers_.try_emplace(run.path, files_, run).first->second.find(query);
    }
    bool can_read_more() const { return lookups_ < kJobStepsMax; }

private:
    io::Files& files_;
    std::map<std::string_view, snapshot::KeyRunReader> readers_;  // by path
    size_t lookups_ = 0;
};

state::LsnRange clip_lsns(const LogRange& range, const state::LsnRange& lsns) {
    return {std::max(range.before.lsn_next, lsns.begin), std::min(range.end.lsn_next, lsns.end)};
}

/// Returns false if `part` certainly has no row with one of the hashes of `request`.
bool may_have_rows(const KeyPart& part, const KeySearch& request) {
    const auto may_contain = [&](const snapshot::KeyHash& hash) { return part.filter->may_contain(hash); };
    return part.filter ? std::ranges::any_of(request.hashes, may_contain) : part.row_count() != 0;
}

constexpr std::string_view kOtherHistory = "keys/ was written for other entries than those of the log";

/// Returns false if one log cannot have both the point `earlier` and the point `later`.
bool can_precede(const LogPoint& earlier, const LogPoint& later) {
    if (earlier.index == later.index) return earlier.chain == later.chain && earlier.lsn_next == later.lsn_next;
    return earlier.lsn_next <= later.lsn_next;
}

}  // namespace

/// A search in progress. It has its own references to the rows, so it may continue on a worker while the ranges change.
struct KeyIndex::Search {
    /// One range to search. A step with neither `rows` nor `run` has been searched already, with the result `found`.
    struct Step {
        state::LsnRange lsns;
        SharedKeyPart part{};  // not for the worker
        std::shared_ptr<const snapshot::KeyRows> rows{};
        snapshot::SharedKeyRun run{};
        std::vector<snapshot::KeyRow> found{};
    };

    KeySearch request;
    std::vector<Step> steps{};  // in the order of the search, up to the first gap
    size_t next = 0;
    KeyMatches matches{};
    std::optional<Error> error{};            // of the step `next`
    std::function<void(KeyMatches)> done{};  // not for the worker

    /// Takes the remaining steps. Returns false after an error, or at a step that needs a file while `files` is null
    /// or has read enough. A later call continues with that step.
    bool advance(OpenRuns* files) {
        for (; next < steps.size() && missing() != 0; ++next) {
            Step& step = steps[next];
            if (step.run && (files == nullptr || !files->can_read_more())) return false;
            if (const Result<void> searched = search(step, files); !searched) {
                error = searched.error();
                return false;
            }

            std::ranges::sort(step.found, {}, &snapshot::KeyRow::lsn);
            if (request.is_newest_first) std::ranges::reverse(step.found);
            step.found.resize(std::min<uint64_t>(step.found.size(), missing()));
            matches.rows.insert(matches.rows.end(), step.found.begin(), step.found.end());
        }

        // A gap beyond the requested rows does not matter.
        if (missing() == 0) matches.gap.reset();
        return true;
    }

    Result<void> search(Step& step, OpenRuns* files) const {
        for (const snapshot::KeyHash& hash : request.hashes) {
            const snapshot::KeyQuery query{hash, step.lsns.begin, step.lsns.end, missing(), request.is_newest_first};
            std::vector<snapshot::KeyRow> rows;
            if (step.rows) rows = step.rows->find(query);
            if (step.run) {
                TRY(stored, files->find(*step.run, query));
                rows = std::move(stored);
            }
            step.found.insert(step.found.end(), rows.begin(), rows.end());
        }
        return {};
    }

    uint64_t missing() const { return request.rows_max - matches.rows.size(); }
};

/// Runs the searches of one call of find_all(). The job is submitted again until all of them have ended, so that other
/// reads take turns with it.
struct KeyIndex::SearchJob {
    std::vector<Search> searches;
    size_t next = 0;  // the first search that has not ended

    void run(io::Files& files) noexcept {
        OpenRuns runs(files);
        for (; next < searches.size(); ++next)
            if (!searches[next].advance(&runs) && !searches[next].error) return;
    }

    static void submit(KeyIndex& index, std::unique_ptr<SearchJob> job) {
        index.context_.world.worker.submit(io::WorkQueue::read, std::move(job),
                                           [&index](std::unique_ptr<SearchJob> done) {
                                               if (done->next < done->searches.size())
                                                   return submit(index, std::move(done));
                                               for (Search& search : done->searches) index.finish(search);
                                           });
    }
};

KeyIndex::KeyIndex(Context& context, Applier& applier, LogReader& reader)
    : Component(context),
      state_(applier.state()),
      reader_(reader),
      random_(~context.world.seed + context.dir.boots.own.number),
      secret_{context.options.key_entropy[0] ^ random_.next(), context.options.key_entropy[1] ^ random_.next()} {
    applier.set_indexer(*this);
    open_runs();
    skip_to_state();
}

/// Adopts the runs up to the applied entry. The applier computes later rows again, and KeyWriter merges only runs that
/// the snapshot covers, so a crash loses little.
void KeyIndex::open_runs() {
    const auto listing = snapshot::list_key_runs(context_.world.files, layout::keys_dir(context_.dir.path), owner(),
                                                 should_be_enabled() ? state_.applied() : Index{});
    has_leftovers_ = !listing || !listing->unused.empty();
    if (!listing) {
        context_.log(LogLevel::warn, "key_index_failed")("message", listing.error().message);
        return;
    }

    for (const Error& error : listing->errors) note_corruption(error.message);

    // After a rollback of the data directory, the log can have other entries at the indexes of a run. A run that ends
    // where the next run or the state begins has the same history as that, so a clean restart reads no entry.
    const std::vector<snapshot::SharedKeyRun>& runs = listing->runs;
    std::vector<LogPoint> unconfirmed;
    for (size_t i = 0; i < runs.size(); ++i) {
        const LogPoint& next = i + 1 < runs.size() ? runs[i + 1]->before : state_.point();
        if (!can_precede(runs[i]->end, next)) {
            has_leftovers_ = true;
            return note_corruption(kOtherHistory);
        }
        if (runs[i]->last() != next.index) unconfirmed.push_back(runs[i]->end);
    }

    unconfirmed_ends_ = std::move(unconfirmed);
    for (const snapshot::SharedKeyRun& run : runs) {
        secret_ = run->secret;
        ranges_.add({.info = *run, .run = run});
    }
}

/// Compares the end of a run with the log, and discards all rows if the chains differ. An entry that was trimmed or is
/// unreadable proves nothing, so the run stays in that case.
void KeyIndex::confirm_next_run() {
    const Index index = unconfirmed_ends_.back().index;
    if (index <= reader_.base().index) return unconfirmed_ends_.clear();

    is_reading_end_ = true;
    const wal::ReadRequest request{wal::ReadRequest::By::index, raw(index), 1, index};
    reader_.read_from_files(request, ReadFrom::segments_or_archives, [this](const wal::ReadResult& result) {
        const bool differs = result.code == wal::ReadCode::ok && !can_precede(unconfirmed_ends_.back(), result.after);
        is_reading_end_ = false;
        unconfirmed_ends_.pop_back();
        if (!differs) return;

        unconfirmed_ends_.clear();
        ranges_.replace({{LogPoint{}, ranges_.end()}});
        note_corruption(kOtherHistory);
    });
}

bool KeyIndex::should_be_enabled() const {
    return context_.options.settings.log.index_keys && state_.feature_level() >= kKeyIndexLevel;
}

/// Continues after the applied entry. The entries that this index has not seen become a gap.
void KeyIndex::skip_to_state() {
    if (!should_be_enabled()) return;
    if (open_) close_open_rows();
    ranges_.replace({{ranges_.end(), state_.point()}});
    open_range_ = {state_.point(), state_.point()};
    open_ = std::make_shared<snapshot::KeyRows>(secret_, state_.point().lsn_next);
}

uint64_t KeyIndex::add_entry(const EntryHeader& header, ByteView body) {
    if (!open_) {
        skip_to_state();  // the entry may have raised the feature level
        return 0;
    }

    CHECK_EQ(Index{header.index}, open_range_.last() + 1);
    open_range_.end = point_after(header);
    return header.kind == EntryKind::batch ? open_->add(header, body) * kKeyRowWork : 0;
}

void KeyIndex::end_turn() {
    if (!open_) return;
    if (is_confirming_runs() && !is_reading_end_) confirm_next_run();

    const KeyIndexLimits& limits = context_.options.key_index;
    if (open_->size() >= limits.run_rows || open_->weight() >= limits.run_bytes) close_open_rows();
    if (!has_lasting_gaps()) has_refused_ = false;
    if (!gap_weight()) has_lost_rows_ = false;
}

void KeyIndex::close_open_rows() {
    if (!open_ || open_range_.before.index == open_range_.last()) return;

    // The applier has seen every record, as if no file had been trimmed or cleaned.
    KeyPart part{describe(open_range_, {}), open_};
    part.info.weight = open_->weight();

    // Appends never wait for the index, so rows that the disk does not take in time are given up.
    if (open_->size() != 0 && ranges_.count_unwritten() >= context_.options.key_index.unwritten_max) {
        ranges_.replace({open_range_});
        has_lost_rows_ = true;
        ++counts.unwritten_drops;
    } else {
        ranges_.add(std::move(part));
    }
    open_range_.before = open_range_.end;
    open_ = std::make_shared<snapshot::KeyRows>(secret_, open_range_.end.lsn_next);
}

snapshot::KeyRunInfo KeyIndex::describe(const LogRange& range, const snapshot::KeptFiles& source) {
    return {.owner = owner(),
            .secret = secret_,
            .before = range.before,
            .end = range.end,
            .stamp = source.stamp(range.before.index, range.last()),
            .salt = draw_salt()};
}

KeyIndex::Search KeyIndex::plan(const KeySearch& request) const {
    Search search{request};
    if (!open_) {
        const state::LsnRange all = clip_lsns({LogPoint{}, state_.point()}, request.lsns);
        if (!all.empty()) search.matches.gap = all;
        return search;
    }

    // The open rows keep changing, so they are searched now, whatever their place in the order.
    Search::Step open{.lsns = clip_lsns(open_range_, request.lsns), .rows = open_};
    if (!open.lsns.empty()) CHECK(search.search(open, nullptr));
    open.rows.reset();
    if (request.is_newest_first) search.steps.push_back(open);

    const std::vector<KeyRange>& ranges = ranges_.all();
    for (size_t i = 0; i < ranges.size(); ++i) {
        const KeyRange& range = ranges[request.is_newest_first ? ranges.size() - 1 - i : i];
        const state::LsnRange lsns = clip_lsns(range, request.lsns);
        if (lsns.empty()) continue;
        if (!range.part || is_confirming_runs()) {
            search.matches.gap = lsns;
            search.matches.is_gap_brief = !has_lasting_gaps();
            return search;
        }
        if (may_have_rows(*range.part, request))
            search.steps.push_back({lsns, range.part, range.part->rows, range.part->run});
    }

    if (!request.is_newest_first) search.steps.push_back(std::move(open));
    return search;
}

std::optional<KeyMatches> KeyIndex::find_in_memory(const KeySearch& request) const {
    Search search = plan(request);
    return search.advance(nullptr) ? std::optional(std::move(search.matches)) : std::nullopt;
}

void KeyIndex::find(const KeySearch& request, std::function<void(KeyMatches)> done) {
    find_all({{request, std::move(done)}});
}

void KeyIndex::find_all(std::vector<Query> queries) {
    auto job = std::make_unique<SearchJob>();
    job->searches.reserve(queries.size());
    for (Query& query : queries) job->searches.emplace_back(plan(query.request)).done = std::move(query.done);
    SearchJob::submit(*this, std::move(job));
}

void KeyIndex::finish(Search& search) {
    // A search that had not run would report its key as absent.
    CHECK(search.error || search.next == search.steps.size() || search.missing() == 0);
    for (const Search::Step& step : std::span(search.steps).first(search.next))
        if (step.run && step.found.empty()) filters_.note_miss(step.part);
    if (!search.error) return search.done(std::move(search.matches));

    // A run that was replaced in the meantime may have been removed. An unreadable run is a gap in the next search.
    const Search::Step& failed = search.steps[search.next];
    const int err = search.error->error_number;
    const bool lacks_resources = err == EMFILE || err == ENFILE || err == ENOMEM;
    if (!lacks_resources) drop_corrupt(failed.part, search.error->message);
    if (!ranges_.contains(failed.part)) return find(search.request, std::move(search.done));

    // The run is not at fault, so a later search may succeed.
    search.matches.gap = failed.lsns;
    search.matches.is_gap_brief = true;
    search.done(std::move(search.matches));
}

void KeyIndex::report_wrong_row(Lsn lsn) {
    if (lsn >= open_range_.before.lsn_next) close_open_rows();
    const auto range =
        std::ranges::find_if(ranges_.all(), [&](const KeyRange& each) { return lsn < each.end.lsn_next; });
    if (range != ranges_.all().end() && range->part)
        drop_corrupt(range->part, "the row for LSN " + std::to_string(raw(lsn)) + " does not match its record");
}

void KeyIndex::drop_corrupt(const SharedKeyPart& part, std::string_view message) {
    if (ranges_.drop(part)) note_corruption(message);
}

void KeyIndex::note_corruption(std::string_view message) {
    ++counts.corrupt_runs;
    has_lost_rows_ = true;
    context_.log(LogLevel::warn, "key_index_corrupt")("message", message)(
        "hint", "no data was lost, because the index is rebuilt from the log");
}

bool KeyIndex::has_lasting_gaps() const {
    if (!open_) return state_.feature_level() >= kKeyIndexLevel;
    if (has_unswept_files()) return true;
    const std::optional<uint64_t> weight = gap_weight();
    return weight && (!obstacle.empty() || *weight > context_.options.key_index.brief_gap_bytes);
}

std::optional<uint64_t> KeyIndex::gap_weight() const {
    if (gap_weight_version_ == ranges_.version()) return gap_weight_;
    gap_weight_version_ = ranges_.version();
    gap_weight_.reset();
    for (const KeyRange& range : ranges_.all())
        if (!range.part && range.has_records()) gap_weight_ = gap_weight_.value_or(0) + stored_weight(range);
    return gap_weight_;
}

uint64_t KeyIndex::stored_weight(const LogRange& range) const {
    double weight = 0;
    for (const auto* files : {&reader_.kept_files(), &reader_.archives()}) {
        for (const snapshot::ArchiveInfo& file : snapshot::find_overlapping(*files, range.first(), range.last())) {
            const state::LsnRange lsns = clip_lsns(range, {file.before.lsn_next, file.end.lsn_next});
            if (lsns.empty()) continue;
            const double share = static_cast<double>(lsns.end - lsns.begin) / static_cast<double>(file.record_count());
            weight += share * static_cast<double>(file.weight);
        }
    }
    return static_cast<uint64_t>(weight);
}

/// A first build raises no alarm by itself, because it concerns only the clients that use keys.
void KeyIndex::add_alarms(std::vector<std::string>& alarms) const {
    const bool needs_attention = has_refused_ || has_lost_rows_;
    if (open_ && needs_attention && has_lasting_gaps()) alarms.push_back(format_alarm(AlarmKind::indexing));
}

KeyIndexReport KeyIndex::report() const {
    KeyIndexReport report{is_enabled(), secret_, {}, {}, counts};
    for (const KeyRange& range : ranges_.all()) {
        const state::LsnRange lsns{range.before.lsn_next, range.end.lsn_next};
        if (range.part)
            report.sources.push_back({lsns, range.part->rows, range.part->run, range.part->filter.has_value()});
        else if (!lsns.empty())
            report.gaps.push_back(lsns);
    }
    if (open_) report.sources.push_back({{open_range_.before.lsn_next, open_range_.end.lsn_next}, open_, nullptr});
    return report;
}

bool KeyIndex::check_invariants() const {
    CHECK(ranges_.check_invariants());
    CHECK_EQ(is_enabled(), should_be_enabled());
    CHECK_IMPLIES(!open_, ranges_.all().empty());
    CHECK_IMPLIES(open_, ranges_.end().index == open_range_.before.index && open_range_.end == state_.point());
    return true;
}

}  // namespace raftd::daemon
